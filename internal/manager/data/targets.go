package data

import (
	"bytes"
	"cmp"
	"context"
	"crypto/pbkdf2"
	"crypto/sha256"
	"fmt"
	"os"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/calls"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/specs/cronspec"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

const (
	maxTargets = 16
	// minPassphrase is in characters. Every node that makes a backup can try to guess the passphrase.
	minPassphrase = 12
	// never is the schedule of a target without checks.
	never = "never"
)

// Targets lists the targets.
func (a *API) Targets(ctx context.Context) ([]cluster.TargetStatus, error) {
	return calls.Ask(ctx, a.calls, "backup.targets", none{}, a.targets)
}

func (a *API) targets(context.Context, none) ([]cluster.TargetStatus, error) {
	v, list := a.calls.Store.View(), []cluster.TargetStatus{}
	for _, t := range store.BackupTargets.List(v) {
		list = append(list, targetStatus(v, t))
	}
	return list, nil
}

func targetStatus(v store.View, t *cluster.BackupTarget) cluster.TargetStatus {
	return cluster.TargetStatus{
		Name: t.Name, URL: t.URL, Schedule: t.Schedule, Check: cmp.Or(t.Check, never), HostKey: restic.Fingerprint(t.HostKey),
		MinKeep: t.Floor().String(), ReadOnly: t.ReadOnly, Default: v.Target("") == nil || v.Target("").ID == t.ID,
	}
}

// PutTarget adds a target after it has tried it, or changes the one of that name.
func (a *API) PutTarget(ctx context.Context, r cluster.TargetRequest) (cluster.TargetStatus, error) {
	return calls.Ask(ctx, a.calls, "backup.target.put", r, a.putTarget)
}

func (a *API) putTarget(ctx context.Context, r cluster.TargetRequest) (status cluster.TargetStatus, err error) {
	t := &cluster.BackupTarget{
		ID: ident.New(), Name: r.Name, TargetAccess: r.TargetAccess, Passphrase: r.Passphrase, ReadOnly: r.ReadOnly,
		Schedule: cmp.Or(r.Schedule, "@hourly"), Check: cmp.Or(r.Check, "@weekly"),
	}
	v := a.calls.Store.View()
	if err := cmp.Or(checkFormat(v), checkTarget(t)); err != nil {
		return status, err
	}
	old := v.Target(t.Name)
	if old != nil {
		t.MinKeep, t.TakenOver = old.MinKeep, old.TakenOver
	}
	if r.MinKeep != "" {
		if t.MinKeep, err = labels.ParseRetention(r.MinKeep); err != nil {
			return status, errs.Invalidf("--min-keep: %v", err)
		}
	}
	if old != nil && old.URL == t.URL {
		t.HostKey = cmp.Or(t.HostKey, old.HostKey)
	}
	if err := a.tryTarget(ctx, t, old == nil && !t.ReadOnly); err != nil {
		return status, err
	}
	err = a.edit(ctx, func(v store.View) ([]store.Change, error) {
		for _, other := range store.BackupTargets.List(v) {
			if same := bytes.Equal(other.Secret, t.Secret); same && other.Name != t.Name {
				return nil, errs.Conflictf("this is the target %s", other.Name)
			} else if !same && other.Name == t.Name {
				return nil, errs.Conflictf("the target %s exists with other backups: remove it first", t.Name)
			}
		}
		if old := v.Target(t.Name); old != nil {
			t.ID, t.Meta = old.ID, old.Meta
			return []store.Change{store.BackupTargets.Update(t)}, nil
		}
		if len(store.BackupTargets.List(v)) >= maxTargets {
			return nil, errs.Conflictf("a swarm can have %d backup targets", maxTargets)
		}
		return []store.Change{store.BackupTargets.Create(t)}, nil
	})
	return targetStatus(a.calls.Store.View(), t), err
}

// checkTarget validates a new target, and brings it into the form in which it is stored.
func checkTarget(t *cluster.BackupTarget) error {
	if !cluster.ValidVolumeName(t.Name) || len(t.Name) > 64 {
		return errs.Invalidf("the name of a target has 2 to 64 letters, digits, _, . and -")
	}
	if utf8.RuneCountInString(t.Passphrase) < minPassphrase || strings.ContainsFunc(t.Passphrase, unicode.IsControl) ||
		strings.TrimSpace(t.Passphrase) != t.Passphrase {
		return errs.Invalidf("the passphrase must be one line of at least %d characters, without spaces at its ends", minPassphrase)
	}
	if _, err := cronspec.Parse(t.Schedule, ""); err != nil {
		return errs.Invalidf("--schedule: %v", err)
	}
	if t.Check == never {
		t.Check = ""
	} else if _, err := cronspec.Parse(t.Check, ""); err != nil {
		return errs.Invalidf("--check: %v", err)
	}
	return restic.CheckAccess(&t.TargetAccess)
}

// tryTarget opens a target, and initializes an empty one if create is set. If the target is a path, it checks that all
// nodes that are up have it.
func (a *API) tryTarget(ctx context.Context, t *cluster.BackupTarget, create bool) error {
	if st, err := os.Stat(t.URL); restic.IsPath(&t.TargetAccess) && (err != nil || !st.IsDir()) {
		return errs.Invalidf("the leader has no directory %s: a path must be a share that is mounted on all nodes", t.URL)
	}
	repo, err := openTarget(ctx, a.Restic, t, create)
	if err != nil || !restic.IsPath(&t.TargetAccess) {
		return err
	}
	for _, n := range a.calls.Store.View().Nodes() {
		if !n.Up() || n.SupportedFormat < store.FormatFifth {
			continue
		}
		req := datacall.Request{Op: datacall.Find, Repository: cluster.Repository{TargetAccess: repo.TargetAccess, Path: repo.Path}}
		if _, err := a.Nodes.Call(ctx, n, req, nil, nil); err != nil {
			return errs.Invalidf("a path must be a share that is mounted on all nodes: %v", err)
		}
	}
	return nil
}

// openTarget opens the repository with the state, and sets the target's Secret and HostKey.
func openTarget(ctx context.Context, runner *restic.Runner, t *cluster.BackupTarget, create bool) (*restic.Repo, error) {
	repo := runner.Open(t.Repository(cluster.SwarmRepository))
	id, err := repo.ID(ctx)
	if restic.Code(err) == restic.CodeNoRepository && create {
		if err = repo.Init(ctx); err == nil {
			id, err = repo.ID(ctx)
		}
	}
	switch {
	case restic.Code(err) == restic.CodeNoRepository:
		return nil, errs.Invalidf("%s has no backups of skep", t.URL)
	case restic.Code(err) == restic.CodeWrongPassword:
		return nil, errs.Invalidf("%s has backups with another passphrase", t.URL)
	case err != nil:
		return nil, errs.Invalidf("%s: %s", t.URL, datacall.Clip(err.Error()))
	}
	// Nodes get passwords that are derived from Secret. PBKDF2 makes it expensive to guess the passphrase from them.
	if t.Secret, err = pbkdf2.Key(sha256.New, t.Passphrase, []byte(id), 600_000, 32); err != nil {
		return nil, fmt.Errorf("deriving a key: %w", err)
	}
	t.HostKey = repo.HostKey
	return repo, nil
}

// RemoveTarget forgets a target. Its backups stay there.
func (a *API) RemoveTarget(ctx context.Context, name string) error {
	_, err := calls.Ask(ctx, a.calls, "backup.target.remove", name, a.removeTarget)
	return err
}

func (a *API) removeTarget(ctx context.Context, name string) (none, error) {
	return none{}, a.edit(ctx, func(v store.View) ([]store.Change, error) {
		t := store.BackupTargets.Named(v, name)
		if t == nil {
			return nil, errs.NotFoundf("backup target %.255s not found", name)
		}
		return []store.Change{store.BackupTargets.Delete(t)}, nil
	})
}
