package backup

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// open returns a repository that its password opens. Unless the target is read-only, it checks that the swarm owns it,
// creates the repository of a new stack, and adds the key for that password if it is missing.
func (l *Loop) open(ctx context.Context, target *cluster.BackupTarget, path string) (*restic.Repo, error) {
	if !target.ReadOnly {
		if err := l.owner().Check(ctx, target.Name); err != nil {
			return nil, err
		}
		l.owned.Store(target.ID, time.Now())
	}
	repo := l.Restic.Open(target.Repository(path))
	if key, known := l.keys.Load(target.ID + path); known || path == cluster.SwarmRepository {
		repo.KeyID, _ = key.(string)
		return repo, nil
	}
	err := repo.FindKey(ctx)
	if err != nil && target.ReadOnly {
		return nil, err
	}
	// The passphrase is the first key, so that plain restic opens whatever has been stored.
	owner := l.Restic.Open(repo.Repository)
	owner.Password = target.Passphrase
	if restic.Code(err) == restic.CodeNoRepository {
		if slices.Contains(Repositories(store.Backups.List(l.Store.View()), target.Name), path) {
			return nil, fmt.Errorf("the repository %s is missing in the target %s. If that is a share, check that it is mounted. "+
				"If the repository is lost, remove the target and add it again", path, target.Name)
		}
		if _, err := l.Restic.Open(target.Repository(cluster.SwarmRepository)).ID(ctx); err != nil { // the whole target may be missing
			return nil, err
		}
		if err := owner.Init(ctx); err != nil {
			return nil, err
		}
	}
	if code := restic.Code(err); code == restic.CodeNoRepository || code == restic.CodeWrongPassword {
		if err = owner.AddNodeKey(ctx, repo.Password); err == nil {
			err = repo.FindKey(ctx)
		}
	}
	if restic.Code(err) == restic.CodeWrongPassword {
		return nil, fmt.Errorf("the repository %s has another passphrase: run 'skep backup target update --passphrase-file FORMER "+
			"--new-passphrase-file CURRENT %s'", path, target.Name)
	} else if err != nil {
		return nil, err
	}
	l.keys.Store(target.ID+path, repo.KeyID)
	return repo, nil
}

// ownedTime is how long frequent backups rely on a check of their target's owner, which must derive a key from its passphrase.
const ownedTime = 4 * time.Minute

// reopen is open for a frequent backup. It fails soon if the target does not answer, since its node makes no passes over
// the volumes while it uploads them.
func (l *Loop) reopen(ctx context.Context, target *cluster.BackupTarget, path string) (*restic.Repo, error) {
	checked, _ := l.owned.Load(target.ID)
	at, _ := checked.(time.Time)
	key, known := l.keys.Load(target.ID + path)
	if !known || time.Since(at) > ownedTime {
		return l.open(ctx, target, path)
	}

	repo := l.Restic.Open(target.Repository(path))
	repo.KeyID, _ = key.(string)
	_, err := repo.ID(ctx)

	return repo, err
}

var lockHolder = regexp.MustCompile(`locked (?:exclusively )?by PID \d+ on (\S+) by`)

// formerOwnerRuns is how long after a take-over the former owner may still be in a run, on hosts with the same names.
const formerOwnerRuns = 24 * time.Hour

// withLockRetry calls do. If the repository is locked, it removes stale locks, such as power cuts leave, and calls do
// again. The swarm uses a repository for one run at a time, so a lock of one of its nodes is always stale. A lock of
// another host is stale after half an hour.
func (r *run) withLockRetry(ctx context.Context, do func() error) error {
	err := do()
	if restic.Code(err) != restic.CodeLocked {
		return err
	}
	if r.target.ReadOnly {
		return err
	}
	if err := r.owner().Check(ctx, r.target.Name); err != nil {
		return err
	}
	holder := lockHolder.FindStringSubmatch(err.Error())
	inSwarm := holder != nil && slices.ContainsFunc(r.Store.View().Nodes(), func(n *cluster.Node) bool { return n.Hostname() == holder[1] })
	if err := r.repo.Unlock(ctx, inSwarm && time.Since(r.target.TakenOver) > formerOwnerRuns); err != nil {
		return err
	}
	return do()
}
