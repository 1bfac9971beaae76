package volumes

import (
	"bytes"
	"cmp"
	"context"
	"crypto/pbkdf2"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/limit/workfactor"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/backup"
	"github.com/skep-dev/skep/internal/skepapi"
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
func (a *API) Targets(ctx context.Context) ([]skepapi.TargetStatus, error) {
	return calls.Ask(ctx, a.calls, "backup.targets", none{}, a.targets)
}

func (a *API) targets(context.Context, none) ([]skepapi.TargetStatus, error) {
	v, list := a.calls.Store.View(), []skepapi.TargetStatus{}
	for _, t := range store.BackupTargets.List(v) {
		list = append(list, targetStatus(v, t))
	}
	return list, nil
}

func targetStatus(v store.View, t *cluster.BackupTarget) skepapi.TargetStatus {
	status := skepapi.TargetStatus{
		Name: t.Name, URL: t.URL, Schedule: t.Schedule, Check: cmp.Or(t.Check, never), HostKey: restic.Fingerprint(t.HostKey),
		MinKeep: t.Floor().String(), ReadOnly: t.ReadOnly, Default: v.Target("") == nil || v.Target("").ID == t.ID,
	}
	if t.Displaced {
		status.Owner = advice.TargetOwner(t.Owner)
	}
	return status
}

// PutTarget adds a target after it has tried it, or changes the one of that name. A target of another swarm becomes
// read-only, unless the request takes it over.
func (a *API) PutTarget(ctx context.Context, r skepapi.TargetRequest) (skepapi.TargetStatus, error) {
	return calls.Ask(ctx, a.calls, "backup.target.put", r, a.putTarget)
}

func (a *API) putTarget(ctx context.Context, r skepapi.TargetRequest) (status skepapi.TargetStatus, err error) {
	v := a.calls.Store.View()
	t, err := requestedTarget(v, r)
	if err != nil {
		return status, err
	}
	old := store.BackupTargets.Named(v, t.Name)
	create := old == nil && !t.ReadOnly && (r.TakeOver || !v.Cluster().InDrill())
	repo, id, err := a.tryTarget(ctx, t, create && !a.calls.IsDryRun())
	if _, isEmpty := errors.AsType[emptyTargetError](err); isEmpty && create && a.calls.IsDryRun() {
		return status, nil
	}
	if err != nil {
		return status, err
	}
	if old != nil && !isTarget(old, t, id) {
		return status, errs.Conflictf("the target %s exists with other backups: remove it first", t.Name)
	}
	snapshots, err := repo.Snapshots(ctx)
	if err != nil {
		return status, errs.Invalidf("%s: %s", t.URL, datacall.Clip(err.Error()))
	}
	if err := a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) { return storeTarget(v, *t, old, r.TakeOver, snapshots) }); err != nil {
		return status, err
	}
	if a.calls.IsDryRun() { // what follows writes to the target
		return status, nil
	}

	var repositories rekeyed
	if r.NewPassphrase != "" {
		repositories, err = a.changePassphrase(ctx, t.Name, r.Passphrase, r.NewPassphrase)
	} else if stored := a.calls.Store.View().Target(t.Name); stored != nil && !stored.ReadOnly && (old == nil || old.ReadOnly || r.TakeOver) {
		if err = a.owner().Check(ctx, t.Name); err != nil {
			err = fmt.Errorf("the target is saved, but skep cannot write to it yet: %w", err)
		}
	}
	v = a.calls.Store.View()
	status = targetStatus(v, cmp.Or(v.Target(t.Name), t))
	status.Rekeyed, status.NotRekeyed = repositories.changed, repositories.failed
	return status, err
}

func (a *API) owner() backup.Ownership {
	return backup.Ownership{Store: a.calls.Store, Restic: a.Restic, Edit: func(ctx context.Context, f func(store.View) []store.Change) error {
		if len(f(a.calls.Store.View())) == 0 {
			return nil
		}
		return a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) { return f(v), nil })
	}}
}

// requestedTarget returns the target that a request asks for. Its ReadOnly is the user's wish, whoever owns the target.
func requestedTarget(v store.View, r skepapi.TargetRequest) (_ *cluster.BackupTarget, err error) {
	t := cluster.BackupTarget{ID: ident.New(), Name: r.Name, Schedule: "@hourly", Check: "@weekly"}
	old := store.BackupTargets.Named(v, r.Name)
	if old != nil {
		t = *old
		t.Check, t.ReadOnly = cmp.Or(t.Check, never), t.ReadOnly && !t.Displaced && !r.TakeOver
	}
	if r.URL != "" && strings.TrimRight(r.URL, "/") != t.URL {
		t.TargetAccess = cluster.TargetAccess{URL: r.URL}
	}
	t.AccessKey, t.SecretKey, t.Region = cmp.Or(r.AccessKey, t.AccessKey), cmp.Or(r.SecretKey, t.SecretKey), cmp.Or(r.Region, t.Region)
	t.CACert, t.SSHKey, t.HostKey = cmp.Or(r.CACert, t.CACert), cmp.Or(r.SSHKey, t.SSHKey), cmp.Or(r.HostKey, t.HostKey)
	for _, optional := range []*string{&t.Region, &t.CACert} {
		if *optional == skepapi.NoValue {
			*optional = ""
		}
	}
	t.Schedule, t.Check = cmp.Or(r.Schedule, t.Schedule), cmp.Or(r.Check, t.Check)
	if r.NewPassphrase == "" {
		t.Passphrase = cmp.Or(r.Passphrase, t.Passphrase)
	}
	if r.ReadOnly != nil {
		t.ReadOnly = *r.ReadOnly
	}
	if r.MinKeep != "" {
		if t.MinKeep, err = labels.ParseRetention(r.MinKeep); err != nil {
			return nil, errs.Invalidf("--min-keep: %v", err)
		}
	}
	switch {
	case old == nil && (r.URL == "" || r.NewPassphrase != ""):
		return nil, errs.NotFoundf("backup target %.255s not found: to add it, give its URL and its current passphrase", r.Name)
	case r.TakeOver && t.ReadOnly:
		return nil, errs.Invalidf("--take-over cannot be used with --read-only")
	case r.NewPassphrase != "":
		err = checkPassphrase(r.NewPassphrase)
	}
	return &t, cmp.Or(err, checkTarget(&t))
}

// storeTarget returns the writes that store a requested target, and decides whether the swarm writes to it. old is the
// version that the request is based on, or nil. snapshots are those of its repository with the state.
func storeTarget(v store.View, t cluster.BackupTarget, old *cluster.BackupTarget, takeOver bool, snapshots []restic.Snapshot) ([]store.Change, error) {
	all, c := store.BackupTargets.List(v), *v.Cluster()
	if i := slices.IndexFunc(all, func(x *cluster.BackupTarget) bool { return x.Name != t.Name && bytes.Equal(x.Secret, t.Secret) }); i >= 0 {
		return nil, errs.Conflictf("this is the target %s", all[i].Name)
	}
	switch current := v.Target(t.Name); {
	case (current == nil) != (old == nil) || current != nil && current.Version != old.Version:
		return nil, errs.Conflictf("the target %s has changed meanwhile: try again", t.Name)
	case old == nil && len(all) >= maxTargets:
		return nil, errs.Conflictf("a swarm can have %d backup targets", maxTargets)
	}
	found, writes := backup.OwnerIn(snapshots), old != nil && !old.ReadOnly
	foreign := found.Token != c.BackupToken && (!writes || found.Serial >= t.Owner.Serial)
	if found.Serial == 0 { // the repository is new, or has no mark of an owner
		foreign = c.Drill || t.Displaced || !writes && !slices.Contains([]string{"", c.ID}, lastWriter(snapshots))
	}
	var changes []store.Change
	switch {
	case takeOver && foreign:
		for _, b := range store.Backups.List(v) { // the runs that have failed for lack of the target are due again at once
			if b.Target == t.Name && b.State == cluster.BackupFailed && b.Kind != cluster.BackupCheck && b.Snapshot+b.Missing == "" &&
				b.Losses == 0 && found.Serial > 0 && b.Ended.After(found.Since) {
				changes = append(changes, store.Backups.Delete(b))
			}
		}
		backup.Claim(&c, &t, found, time.Now())
		t.TakenOver = time.Now().UTC()
		fallthrough
	case takeOver:
		if c.Drill {
			changes = append(changes, backup.EndDrill(v, time.Now())...)
		}
		c.Drill, t.Displaced = false, false
		changes = append(changes, store.PutCluster(&c))
	case foreign && !t.ReadOnly:
		t.ReadOnly, t.Displaced, t.Owner = true, true, found
	default:
		t.Displaced = false
	}
	if old == nil {
		return append(changes, store.BackupTargets.Create(&t)), nil
	}
	return append(changes, store.BackupTargets.Update(&t)), nil
}

// lastWriter returns the id of the swarm with the newest state among snapshots, or "".
func lastWriter(snapshots []restic.Snapshot) string {
	for _, s := range slices.Backward(snapshots) {
		if isState(s) {
			return swarmOf(s)
		}
	}
	return ""
}

func checkPassphrase(phrase string) error {
	if utf8.RuneCountInString(phrase) < minPassphrase || strings.ContainsFunc(phrase, unicode.IsControl) || strings.TrimSpace(phrase) != phrase {
		return errs.Invalidf("the passphrase must be one line of at least %d characters, without spaces at its ends", minPassphrase)
	}
	return nil
}

// checkTarget validates a new target, and brings it into the form in which it is stored.
func checkTarget(t *cluster.BackupTarget) error {
	if !cluster.ValidVolumeName(t.Name) || len(t.Name) > 64 {
		return errs.Invalidf("the name of a target has 2 to 64 letters, digits, _, . and -")
	}
	if err := checkPassphrase(t.Passphrase); err != nil {
		return err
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

// tryTarget is like openTarget. If the target is a path, it also checks that all nodes that are up have it.
func (a *API) tryTarget(ctx context.Context, t *cluster.BackupTarget, create bool) (repo *restic.Repo, id string, err error) {
	if st, err := os.Stat(t.URL); restic.IsPath(&t.TargetAccess) && (err != nil || !st.IsDir()) {
		return nil, "", errs.Invalidf("the leader has no directory %s: a path must be a share that is mounted on all nodes", t.URL)
	}
	if repo, id, err = openTarget(ctx, a.Restic, t, create); err != nil || !restic.IsPath(&t.TargetAccess) {
		return repo, id, err
	}
	for _, n := range a.calls.Store.View().Nodes() {
		if !n.Up() {
			continue
		}
		req := datacall.Request{Op: datacall.Find, Repository: cluster.Repository{TargetAccess: repo.TargetAccess, Path: repo.Path}}
		if _, err := a.Nodes.Call(ctx, n, req, nil, nil); err != nil {
			return nil, "", errs.Invalidf("a path must be a share that is mounted on all nodes: %v", err)
		}
	}
	return repo, id, nil
}

// emptyTargetError means that a target has no repository with the state.
type emptyTargetError struct{ url string }

func (e emptyTargetError) Error() string { return e.url + " has no backups of skep" }

func (emptyTargetError) Unwrap() error { return errdefs.ErrInvalidArgument }

// openTarget returns the repository with the state and its id, and sets the target's Secret and HostKey. It initializes
// an empty target if create is set.
func openTarget(ctx context.Context, runner *restic.Runner, t *cluster.BackupTarget, create bool) (repo *restic.Repo, id string, err error) {
	repo = runner.Open(t.Repository(cluster.SwarmRepository))
	id, err = repo.ID(ctx)
	if restic.Code(err) == restic.CodeNoRepository && create {
		if err = repo.Init(ctx); err == nil {
			id, err = repo.ID(ctx)
		}
	}
	switch {
	case restic.Code(err) == restic.CodeNoRepository:
		return nil, "", emptyTargetError{t.URL}
	case restic.Code(err) == restic.CodeWrongPassword:
		return nil, "", errs.Invalidf("%s has backups with another passphrase", t.URL)
	case err != nil:
		return nil, "", errs.Invalidf("%s: %s", t.URL, datacall.Clip(err.Error()))
	}
	t.Secret, t.HostKey = deriveSecret(t.Passphrase, id), repo.HostKey
	return repo, id, nil
}

// deriveSecret returns BackupTarget.Secret for the id of the repository with the state. PBKDF2 makes it expensive to guess
// the passphrase from the passwords that nodes get.
func deriveSecret(passphrase, id string) []byte {
	secret, err := pbkdf2.Key(sha256.New, passphrase, []byte(id), workfactor.Get().TargetSecret, 32)
	if err != nil {
		panic(err) // only for an invalid length
	}
	return secret
}

// isTarget reports whether a stored target is the one that was opened, also if its passphrase has been changed since. id
// is that of the repository with the state.
func isTarget(stored, opened *cluster.BackupTarget, id string) bool {
	if stored.Passphrase == opened.Passphrase {
		return bytes.Equal(stored.Secret, opened.Secret)
	}
	return bytes.Equal(stored.Secret, deriveSecret(stored.Passphrase, id))
}

// RemoveTarget forgets a target. Its backups stay there.
func (a *API) RemoveTarget(ctx context.Context, name string) error {
	_, err := calls.Ask(ctx, a.calls, "backup.target.remove", name, a.removeTarget)
	return err
}

func (a *API) removeTarget(ctx context.Context, name string) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		t := store.BackupTargets.Named(v, name)
		if t == nil {
			return nil, errs.NotFoundf("backup target %.255s not found", name)
		}
		return []store.Change{store.BackupTargets.Delete(t)}, nil
	})
}
