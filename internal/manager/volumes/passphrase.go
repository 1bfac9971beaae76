package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/backup"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

const (
	// maxRetired limits the passphrases of changes that were begun and not finished.
	maxRetired = 8
	// A key is added or removed within lockAttempts, lockPause apart, while backups have the repository locked.
	lockAttempts = 20
	lockPause    = 3 * time.Second
)

// rekeyed is the result of a change of the passphrase, in paths of repositories.
type rekeyed struct{ changed, failed []string }

// changePassphrase gives all repositories of a target a new passphrase. former is a passphrase to remove besides the
// stored one, and may be empty.
//
// The new passphrase is added everywhere before it is stored, and the others are removed only after that. So the stored
// passphrase opens all repositories at any time, and a repetition finishes what was interrupted.
func (a *API) changePassphrase(ctx context.Context, name, former, phrase string) (result rekeyed, err error) {
	// Two changes would remove each other's keys, and a dump would lose its key. That of a sealed stack is not waited for,
	// since its client could hold it for ever: it fails if it starts while the keys change.
	unlock, err := a.dumping.Lock(ctx, "")
	if err != nil {
		return result, err
	}
	defer unlock()
	if err := a.owner().Check(ctx, name); err != nil {
		return result, err
	}
	t, err := a.editTarget(ctx, name, func(t *cluster.BackupTarget) error {
		if t.Retired = without(append(slices.Clone(t.Retired), former, phrase), t.Passphrase); len(t.Retired) > maxRetired {
			return errs.Conflictf("too many changes of the passphrase are unfinished: repeat the last one")
		}
		return nil
	})
	if err != nil {
		return result, err
	}
	id, err := a.Restic.Open(t.Repository(cluster.SwarmRepository)).ID(ctx)
	if err != nil {
		return result, err
	}
	versions := map[string]*cluster.BackupTarget{} // the target with each passphrase
	for _, p := range append(slices.Clone(t.Retired), t.Passphrase) {
		version := *t
		version.Passphrase, version.Secret = p, deriveSecret(p, id)
		versions[p] = &version
	}
	k := rekeying{runner: a.Restic, to: versions[phrase]}
	for _, p := range without(append([]string{t.Passphrase}, t.Retired...), phrase) {
		k.from = append(k.from, versions[p])
	}
	// A restore of the swarm begins with the repository of the state. So that one gets the new passphrase last, and loses
	// the others first.
	others := func() []string {
		v := a.calls.Store.View()
		return without(backup.PossibleRepositories(v, cmp.Or(v.Target(name), t)), cluster.SwarmRepository)
	}
	for _, path := range append(others(), cluster.SwarmRepository) {
		if _, err := k.add(ctx, path); err != nil {
			return result, fmt.Errorf("the passphrase is not changed: repository %s: %w", path, err)
		}
	}
	if _, err := a.editTarget(ctx, name, func(t *cluster.BackupTarget) error {
		t.Retired = without(append(slices.Clone(t.Retired), t.Passphrase), phrase)
		t.Passphrase, t.Secret = phrase, k.to.Secret
		return nil
	}); err != nil {
		return result, err
	}
	for _, path := range append([]string{cluster.SwarmRepository}, others()...) {
		exists, err := k.add(ctx, path) // a backup may have created it meanwhile
		if err == nil && exists {
			result.changed, err = append(result.changed, path), k.remove(ctx, path)
		}
		if err != nil {
			return result, fmt.Errorf("the new passphrase is in use, but the former one is not removed yet, so repeat the command: "+
				"repository %s: %w", path, err)
		}
	}
	if err := k.changeUnused(ctx, unusedRepositories(a.calls.Store.View(), t, result.changed), &result); err != nil {
		return result, err
	}
	_, err = a.editTarget(ctx, name, func(t *cluster.BackupTarget) error {
		t.Retired = slices.DeleteFunc(slices.Clone(t.Retired), func(p string) bool { return versions[p] != nil })
		return nil
	})
	return result, err
}

// unusedRepositories returns the repositories that a target may have besides those in use. Only a target that is a directory
// can be listed, so for the others these are the repositories that the swarm's services would have.
func unusedRepositories(v store.View, t *cluster.BackupTarget, inUse []string) []string {
	paths := restic.ListShare(&t.TargetAccess)
	if !restic.IsPath(&t.TargetAccess) {
		for _, s := range v.Services() {
			paths = append(paths, cluster.RepositoryOf(s.Spec.Name, s.Spec.Labels))
		}
	}
	slices.Sort(paths)
	return slices.DeleteFunc(slices.Compact(paths), func(path string) bool { return slices.Contains(inUse, path) })
}

// without returns a list without duplicates, empty strings and x.
func without(list []string, x string) (rest []string) {
	for _, s := range list {
		if s != "" && s != x && !slices.Contains(rest, s) {
			rest = append(rest, s)
		}
	}
	return rest
}

// editTarget stores a change of a target, and returns the result.
func (a *API) editTarget(ctx context.Context, name string, change func(*cluster.BackupTarget) error) (*cluster.BackupTarget, error) {
	var t cluster.BackupTarget
	return &t, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		old := v.Target(name)
		if old == nil {
			return nil, errs.NotFoundf("backup target %.255s not found", name)
		}
		t = *old
		err := change(&t)
		return []store.Change{store.BackupTargets.Update(new(t))}, err
	})
}

// rekeying replaces the keys of repositories. from and to are versions of one target with different passphrases.
type rekeying struct {
	runner *restic.Runner
	from   []*cluster.BackupTarget
	to     *cluster.BackupTarget
}

// keys returns a repository once for each key of a target: that of the passphrase, and then that of the nodes.
func (k rekeying) keys(t *cluster.BackupTarget, path string) []*restic.Repo {
	forPeople, forNodes := k.runner.Open(t.Repository(path)), k.runner.Open(t.Repository(path))
	if forPeople.Password = t.Passphrase; path == cluster.SwarmRepository {
		return []*restic.Repo{forPeople}
	}
	return []*restic.Repo{forPeople, forNodes}
}

// changeUnused replaces the keys of repositories that the swarm does not use, and adds them to result. It goes on after a
// failure, since such a repository may be damaged or have an unknown passphrase.
func (k rekeying) changeUnused(ctx context.Context, paths []string, result *rekeyed) error {
	for _, path := range paths {
		exists, err := k.add(ctx, path)
		if exists {
			err = k.remove(ctx, path)
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			result.failed = append(result.failed, path)
		case exists:
			result.changed = append(result.changed, path)
		}
	}
	return nil
}

// add adds the new keys to a repository, if it exists.
func (k rekeying) add(ctx context.Context, path string) (exists bool, err error) {
	for _, repo := range k.keys(k.to, path) {
		addKey := (*restic.Repo).AddNodeKey
		if repo.Password == k.to.Passphrase {
			addKey = (*restic.Repo).AddPassphrase
		}
		_, err := repo.ID(ctx)
		for _, t := range slices.Concat(k.from, []*cluster.BackupTarget{k.to}) {
			if opener := k.keys(t, path)[0]; restic.Code(err) == restic.CodeWrongPassword {
				err = whenUnlocked(ctx, opener, func() error { return addKey(opener, ctx, repo.Password) })
			}
		}
		if restic.Code(err) == restic.CodeNoRepository {
			return false, nil
		} else if err != nil {
			return false, err
		}
	}
	return true, nil
}

// remove removes the former keys from a repository. The passphrase goes first, since a backup that has begun with it
// would add the key of the nodes again.
func (k rekeying) remove(ctx context.Context, path string) error {
	current := k.keys(k.to, path)[0]
	for _, t := range k.from {
		for _, former := range k.keys(t, path) {
			err := former.FindKey(ctx)
			for ; err == nil; err = former.FindKey(ctx) { // a password may have several keys
				if err := whenUnlocked(ctx, current, func() error { return current.RemoveKey(ctx, former.KeyID) }); err != nil {
					return err
				}
				former.KeyID = ""
			}
			if restic.Code(err) != restic.CodeWrongPassword {
				return err
			}
		}
	}
	return nil
}

// whenUnlocked calls do, and repeats it for a while if the repository is locked. It removes only stale locks.
func whenUnlocked(ctx context.Context, repo *restic.Repo, do func() error) error {
	for attempt := 1; ; attempt++ {
		if err := do(); restic.Code(err) != restic.CodeLocked || attempt == lockAttempts {
			return err
		}
		if err := repo.Unlock(ctx, false); err != nil {
			return err
		}
		reconcile.Sleep(ctx, lockPause)
	}
}
