package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// A mark is a snapshot in the repository of the swarm's state, with the fields of cluster.OwnerMark as tags. Marks are
// never deleted. A swarm first stores its claim in BackupTarget.Owner and then writes the mark, so a claim survives an
// interruption, and a mark that is lost is written again.
const (
	markKind = "owner"
	markText = "The tags of this snapshot name the swarm of skep that may write to this target.\n"
)

// OwnerIn returns the mark that counts among the snapshots of the repository with the state. If two swarms have claimed
// a target at the same time, the higher token wins.
func OwnerIn(snapshots []restic.Snapshot) (owner cluster.OwnerMark) {
	for _, s := range snapshots {
		tag := func(key string) string { return fmt.Sprintf("%.64s", strings.Join(s.Tag(key), ",")) }
		serial, err := strconv.ParseInt(tag("serial"), 10, 32)
		if tag("kind") != markKind || err != nil || serial < 1 {
			continue
		}
		m := cluster.OwnerMark{Serial: int(serial), Token: tag("token"), Manager: tag("manager"), Since: s.Time.UTC()}
		if cmp.Or(cmp.Compare(m.Serial, owner.Serial), cmp.Compare(m.Token, owner.Token)) > 0 {
			owner = m
		}
	}
	return owner
}

// Claim makes t a target that the swarm c writes to, with a mark that outranks found. The caller stores both.
func Claim(c *cluster.Cluster, t *cluster.BackupTarget, found cluster.OwnerMark, now time.Time) {
	if c.BackupToken == "" {
		c.BackupToken = ident.New()
	}
	t.ReadOnly, t.Displaced = false, false
	t.Owner = cluster.OwnerMark{Serial: max(found.Serial, t.Owner.Serial) + 1, Token: c.BackupToken, Since: now.UTC()}
}

// Succeed returns the writes by which a swarm that is restored from the state in v takes over the targets of that state.
// It changes c, which the caller stores. A swarm that has taken over a target since that state may keep it.
func Succeed(v store.View, c *cluster.Cluster, now time.Time) (changes []store.Change) {
	c.BecomeCopy(now)
	for _, old := range store.BackupTargets.List(v) {
		if t := *old; !t.ReadOnly {
			Claim(c, &t, cluster.OwnerMark{Serial: max(t.Owner.Serial, 1)}, now) // the former swarm may have claimed it since
			t.TakenOver = now.UTC()
			changes = append(changes, store.BackupTargets.Update(&t))
		}
	}
	return changes
}

// Ownership checks and writes the marks of targets, on the leader.
type Ownership struct {
	Store  *store.Store
	Restic *restic.Runner
	// Edit writes the changes that a function returns for the current state, if there are any.
	Edit func(context.Context, func(store.View) []store.Change) error
}

func (l *Loop) owner() Ownership { return Ownership{l.Store, l.Restic, l.edit} }

// Check returns nil if the swarm may write to a target. It claims a target that has no owner. If another swarm has taken
// the target over, Check makes it read-only.
func (o Ownership) Check(ctx context.Context, name string) error {
	for wrote := false; ; wrote = true { // the second round sees a swarm that has written its mark at the same time
		target := o.Store.View().Target(name)
		if target == nil {
			return errs.NotFoundf("the target %s has been removed", name)
		}
		repo := o.Restic.Open(target.Repository(cluster.SwarmRepository))
		snapshots, err := repo.Snapshots(ctx)
		if err != nil {
			return err
		}
		found := OwnerIn(snapshots)
		if err := o.Edit(ctx, func(v store.View) []store.Change { return settle(v, target.ID, found, time.Now()) }); err != nil {
			return err
		}
		v := o.Store.View()
		switch target = store.BackupTargets.Get(v, target.ID); {
		case target == nil:
			return errs.NotFoundf("the target %s has been removed", name)
		case target.Displaced:
			return errs.Conflictf("the target %s belongs to %s: to write to it from this swarm, run '%s'", name,
				advice.TargetOwner(target.Owner), advice.TakeOverCommand(name))
		case target.ReadOnly:
			return errs.Conflictf("the target %s is read-only", name)
		case target.Owner.Serial <= found.Serial || wrote:
			return nil
		}
		if err := writeMark(ctx, repo, target.Owner, managerName(v)); err != nil {
			return fmt.Errorf("marking the target as this swarm's: %w", err)
		}
	}
}

// settle returns the writes that follow from the mark that was found in a target.
func settle(v store.View, targetID string, found cluster.OwnerMark, now time.Time) []store.Change {
	old, c := store.BackupTargets.Get(v, targetID), *v.Cluster()
	if old == nil || old.ReadOnly {
		return nil
	}
	t := *old
	switch {
	case found.Serial > 0 && found.Serial >= t.Owner.Serial && found.Token != c.BackupToken:
		t.ReadOnly, t.Displaced, t.Owner = true, true, found
	case found.Serial > t.Owner.Serial: // this swarm's own, from before the target was removed and added again
		t.Owner = found
	case t.Owner.Serial == 0: // the target has not been claimed yet
		Claim(&c, &t, found, now)
		return []store.Change{store.BackupTargets.Update(&t), store.PutCluster(&c)}
	default:
		return nil
	}
	return []store.Change{store.BackupTargets.Update(&t)}
}

func writeMark(ctx context.Context, repo *restic.Repo, m cluster.OwnerMark, manager string) error {
	tags := []string{"kind=" + markKind, "serial=" + strconv.Itoa(m.Serial), "token=" + m.Token, "manager=" + strings.ReplaceAll(manager, ",", "_")}
	write := func() error {
		_, err := repo.BackupStream(ctx, tags, markKind, func(w io.Writer) error {
			_, err := io.WriteString(w, markText)
			return err
		})
		return err
	}
	err := write()
	if restic.Code(err) == restic.CodeLocked { // the former owner may have been lost during a prune
		if err = repo.Unlock(ctx, false); err == nil {
			err = write()
		}
	}
	return err
}

// managerName returns the host name of a manager that is not down, or "".
func managerName(v store.View) string {
	if i := slices.IndexFunc(v.Nodes(), func(n *cluster.Node) bool { return n.Manager != nil && !n.Down() }); i >= 0 {
		return v.Nodes()[i].Hostname()
	}
	return ""
}
