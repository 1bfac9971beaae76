package standby

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// Option is the newest copy of a set on another node than its own.
type Option struct {
	skepapi.Loss
	Set *Set
	// Holder is the id of the node with its standby, or "". It is also set if the backups are newer.
	Holder string
	// Backups has the newest of each volume, by name, if the source is cluster.FromBackup.
	Backups map[string]*cluster.Backup
}

// inventoryWait is how long Options waits for the nodes after an election.
const inventoryWait = 3 * time.Second

// ErrIncomplete means that a node may have a standby that the leader does not know.
var ErrIncomplete = errs.Unavailablef("the leader has not yet heard from all nodes which standbys they have: try again in a moment")

// Options returns an Option for each set. They may come with ErrIncomplete. l may be nil.
func (l *Loop) Options(ctx context.Context) ([]Option, error) {
	if l == nil {
		return nil, nil
	}

	ctx, cancel := context.WithTimeout(ctx, inventoryWait)
	defer cancel()
	for l.awaitsInventory() && poll.Sleep(ctx, 50*time.Millisecond) == nil {
	}

	v := l.Store.View()
	units := l.unitsOf(v)

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.facts == nil {
		return nil, errs.Unavailablef("only the leader knows the standbys")
	}

	var all []Option
	for _, u := range units {
		all = append(all, l.facts.optionsOf(time.Now(), v, u)...)
	}
	if len(all) > 0 && !l.facts.complete(v) {
		return all, ErrIncomplete
	}

	return all, nil
}

// awaitsInventory reports whether there are kept volumes, and a node may have a standby that the leader does not know.
func (l *Loop) awaitsInventory() bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	return len(l.units) > 0 && !l.facts.complete(l.Store.View())
}

func (f *facts) optionsOf(now time.Time, v store.View, u *Unit) (all []Option) {
	for _, s := range u.Sets {
		o := Option{Set: s, Loss: skepapi.Loss{
			NodeID: u.Home, Node: slot.NodeName(v, s.Volumes[0], u.Home), Volumes: s.Names(), Lost: s.IsLost(v), Directories: u.Directories,
		}}
		o.Volatile = s.volatileVolumes()
		for _, service := range s.Services {
			o.Services, o.ServiceIDs = append(o.Services, service.Spec.Name), append(o.ServiceIDs, service.ID)
		}

		holder, at := f.newestStandby(v, s)
		if holder != nil {
			o.Holder, o.Source, o.Standby, o.At = holder.ID, cluster.FromStandby, holder.Hostname(), at
		}
		if backups, at := f.newestBackups(v, s); at.After(o.At) {
			o.Source, o.Standby, o.At, o.Backups = cluster.FromBackup, "", at, backups
		}

		if end := cmp.Or(f.lostAt(v, u.Home), now); o.Source != "" {
			o.Seconds = int64(max(end.Sub(o.At)+time.Second-1, 0) / time.Second)
		}

		o.Automatic, o.Reason = f.explain(v, s, holder != nil)
		all = append(all, o)
	}

	return all
}

// newestBackups returns the newest backup of each volume of a set, and the time up to which they have its writes. That is
// zero if a volume has none.
func (f *facts) newestBackups(v store.View, s *Set) (backups map[string]*cluster.Backup, at time.Time) {
	backups = map[string]*cluster.Backup{}
	for i, o := range s.Volumes {
		b := v.LastBackup(o.Name)
		if b == nil || b.Snapshot == "" {
			return nil, time.Time{}
		}

		backups[o.Name] = b
		if i == 0 || b.Started.Before(at) {
			at = b.Started
		}
	}

	if h := f.sets[s.key()]; h != nil && h.snapshot != "" && !at.Before(h.changed) && h.same.After(at) { // nothing has changed since
		at = h.same
	}

	return backups, at
}

// explain reports whether a set is recovered automatically, and returns why it has no recent standby or is not, or "".
func (f *facts) explain(v store.View, s *Set, hasStandby bool) (automatic bool, reason string) {
	h, u := cmp.Or(f.sets[s.key()], &history{}), s.Unit
	isOther := func(n *cluster.Node) bool { return n.Ready() && !n.Disk.Full && u.suits(n) }

	switch {
	case s.exemption() != "":
		return false, s.exemption()
	case !s.wantsStandby():
		return false, "it has the label " + labels.Standby + "=false"
	case h.slow >= tooSlow || h.obstacle == datacall.NoRoom:
		reason = h.err
	case !hasStandby && !f.complete(v):
		reason = "the leader has not yet heard from all nodes"
	case hasStandby, len(v.Nodes()) == 1, s.IsLost(v):
	case len(s.Services) == 0:
		reason = "no service uses it"
	case !slices.ContainsFunc(v.Nodes(), isOther):
		reason = "no other active node with room may run its services"
	default:
		reason = cmp.Or(h.err, "its first standby is being made")
	}

	if !u.asksForAutomatic(v) {
		return false, reason
	}
	obstacle := u.automaticObstacle(v)
	if obstacle == "" && v.Node(u.Home).Down() {
		obstacle = f.automaticRefusal(v, s)
	}

	return obstacle == "" && hasStandby, cmp.Or(reason, obstacle)
}

// maxLag is the age at which a standby is a problem, unless its budget allows for more.
const maxLag = 10 * time.Minute

// Conditions returns the details of the conditions about passes, by kind and by the name of a service. It returns nil
// unless the loop runs and has volumes.
func (l *Loop) Conditions() map[health.Kind]map[string]string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.units) == 0 {
		return nil
	}

	all := map[health.Kind]map[string]string{health.Standby: {}, health.Nightly: {}, health.Backup: {}}
	for _, u := range l.units {
		for _, s := range u.Sets {
			if len(s.Services) == 0 || l.last.rhythms[s] == nil {
				continue
			}

			owner := cmp.Or(l.last.v.ServiceByName(s.Volumes[0].Service), s.Services[0])
			for kind, detail := range l.last.conditionsOf(time.Now(), s, owner) {
				all[kind][owner.Spec.Name] = detail
			}
		}
	}

	return all
}

func (p *planner) conditionsOf(now time.Time, s *Set, owner *cluster.Service) map[health.Kind]string {
	h, r, target := cmp.Or(p.sets[s.key()], &history{}), p.rhythms[s], p.targetOf(s)
	if h.since.IsZero() {
		return nil
	}

	found, volumes := map[health.Kind]string{}, slot.Volumes(s.Names())
	if cause := h.lastingObstacle(); cause != "" {
		if target != nil {
			found[health.Standby] = "its " + volumes + " cannot be copied each minute: " + cause
		}
		if r.backup.interval > 0 {
			found[health.Nightly] = "its " + volumes + " cannot be backed up every five minutes: " + cause
		}
		if limit := cmp.Or(owner.Options().BackupFreezeLimit, labels.DefaultPause); h.pause > limit && len(r.services) > 0 {
			found[health.Backup] = fmt.Sprintf("its next backup will fail, since it needs a freeze of %s: raise %s, or use %s",
				h.pause.Round(time.Second), labels.BackupFreezeLimit, labels.BackupCommand)
		}
		return found
	}

	if target == nil {
		isFull := func(n *cluster.Node) bool { return n.Ready() && n.Disk.Full && s.Unit.suits(n) }
		if s.wantsStandby() && slices.ContainsFunc(p.v.Nodes(), isFull) {
			found[health.Standby] = "no other node has room for a standby of its " + volumes
		}
		return found
	}

	_, at := p.newestStandby(p.v, s)
	isFirstCopy := at.IsZero() && h.running && h.failures == 0
	isLate := now.Sub(slices.MaxFunc([]time.Time{at, h.since}, time.Time.Compare)) > maxLag
	if !h.refusals[target.ID].noRoom && (!isLate || isFirstCopy) {
		return found
	}

	state := "it has no standby of its " + volumes
	if !at.IsZero() {
		state = "the standby of its " + volumes + " is of " + at.UTC().Format(cluster.BackupTime)
	}
	reason := fmt.Sprintf("its syncs take long, and come every %s", r.pass.interval.Round(time.Second))
	found[health.Standby] = state + ": " + cmp.Or(h.err, reason)

	return found
}

// lastingObstacle returns why the set's own node makes no snapshots, with what helps. It returns "" if it does.
func (h *history) lastingObstacle() string {
	switch {
	case h.obstacle == datacall.NoRoom:
		return h.err + ". Free some space, or put the volumes on XFS or btrfs, where a copy shares its data"
	case h.slow >= tooSlow:
		return fmt.Sprintf("that would freeze it for %s. Put the volumes on XFS or btrfs, where only changes are read, or back it up by a dump",
			h.pause.Round(100*time.Millisecond))
	}

	return ""
}
