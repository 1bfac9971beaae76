package standby

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

const (
	// firstPassAfter is the age of a new volume at its first pass. A database sets itself up in that time.
	firstPassAfter = 30 * time.Second
	// maxPasses is how many passes run on a node at a time.
	maxPasses = 4
	// retryAfter is the pause before a job is repeated that may succeed at once.
	retryAfter = 5 * time.Second
	// refusalTime is how long other nodes are preferred to one that could not take a standby.
	refusalTime = 10 * time.Minute
	// inventoryEvery is how often the inventory of a node is read without a reason.
	inventoryEvery = time.Hour
	// maxBackoff is the longest time between two attempts at a set that is too slow.
	maxBackoff = time.Hour
)

// job is work for nodes: one of the types below.
type job interface{ key() string }

type (
	readInventory struct{ nodeID, basis string }
	// makePass makes a snapshot of a set, and sends it to target unless that is nil.
	makePass struct {
		set      *Set
		target   *cluster.Node
		standbys []datacall.Standby // that it makes
	}
	// pullImage gives a node the image of a service, so that a recovery there does not wait for it.
	pullImage struct {
		nodeID  string
		service *cluster.Service
	}
	// retire deletes a standby or, with a suffix, sets it aside.
	retire struct {
		nodeID  string
		standby datacall.Standby
		suffix  string
	}
	dropPoint   struct{ nodeID, id string }
	recoverUnit struct{ unit *Unit }
)

func (j readInventory) key() string { return "inventory " + j.nodeID }
func (j makePass) key() string      { return "pass " + j.set.key() }
func (j pullImage) key() string {
	return "pull " + j.nodeID + " " + j.service.Spec.TaskTemplate.ContainerSpec.Image
}
func (j retire) key() string      { return "retire " + j.nodeID + " " + j.standby.Name }
func (j dropPoint) key() string   { return "drop " + j.nodeID + " " + j.id }
func (j recoverUnit) key() string { return "recover " + j.unit.Sets[0].key() }

// planner makes one plan. Of the facts it changes only what it has decided.
type planner struct {
	*facts
	rules *Rules
	now   time.Time
	v     store.View

	targets map[*Unit]*cluster.Node // for their standbys
	rhythms map[*Set]*rhythm
	held    map[string]int // standbys by node

	jobs    []job
	backups [][]*cluster.Backup // batches to request
	again   time.Time
}

// rhythm is how often a set gets a pass and a frequent backup. An interval of 0 means never.
type rhythm struct {
	pass, backup load
	services     []*cluster.Service // see Set.backedUpBy
}

func plan(now time.Time, v store.View, units []*Unit, f *facts, rules *Rules) *planner {
	p := &planner{facts: f, rules: rules, now: now, v: v, targets: map[*Unit]*cluster.Node{}, rhythms: map[*Set]*rhythm{}, held: map[string]int{}}
	p.forget(units)
	p.readInventories()
	if v.Recovery() != nil || v.Cluster() == nil {
		return p
	}

	for _, u := range units {
		p.targets[u] = p.chooseTarget(u)
	}
	p.setRhythms(units)

	running := map[string]int{} // by node
	for _, u := range units {
		for _, s := range u.Sets {
			if p.history(s).running {
				running[u.Home]++
			}
		}
	}
	for _, u := range units {
		for _, s := range u.Sets {
			p.planPass(s, running)
			p.planBackups(s)
		}
		p.planRecovery(u)
	}
	p.planRetirements(units)

	return p
}

// forget drops the facts about what is gone.
func (p *planner) forget(units []*Unit) {
	present, lost := map[string]bool{}, map[string]time.Time{}
	for _, u := range units {
		lost[u.Home] = p.lostAt(p.v, u.Home)
		for _, s := range u.Sets {
			present[s.key()] = true
		}
	}

	p.lost = lost
	maps.DeleteFunc(p.sets, func(key string, _ *history) bool { return !present[key] })
	maps.DeleteFunc(p.nodes, func(id string, _ *inventory) bool { return p.v.Node(id).Down() })
	maps.DeleteFunc(p.tried, func(_ string, at time.Time) bool { return p.now.Sub(at) > maxBackoff })
}

// passed reports whether a wait is over. If it is not, there is another plan at its end.
func (p *planner) passed(from time.Time, wait time.Duration) bool {
	end := reconcile.After(from, wait, p.now)
	if end.After(p.now) {
		p.again = reconcile.Sooner(p.again, end)
	}

	return !end.After(p.now)
}

// repeat adds a job, unless its last attempt has ended less than pause ago.
func (p *planner) repeat(j job, pause time.Duration) {
	if p.passed(p.tried[j.key()], pause) {
		p.jobs = append(p.jobs, j)
	}
}

func (p *planner) readInventories() {
	bases := inventoryBases(p.v)

	for _, n := range p.v.Nodes() {
		if !n.Up() || !takesPart(n) {
			continue
		}

		have, basis := p.nodes[n.ID], fmt.Sprint(n.Status.Since, bases[n.ID])
		if have == nil || have.basis != basis || p.passed(have.read, inventoryEvery) {
			p.jobs = append(p.jobs, readInventory{n.ID, basis})
		} else if !have.failing.IsZero() && p.passed(have.read, retryAfter) {
			p.jobs = append(p.jobs, readInventory{n.ID, basis})
		}
		if have != nil {
			p.held[n.ID] = len(have.standbys)
		}
	}
}

// inventoryBases returns, by node, the ids of the work that has changed its inventory without this loop.
func inventoryBases(v store.View) map[string][]string {
	all := map[string][]string{}

	for _, b := range store.Backups.List(v) {
		if b.Local() && b.Over() {
			all[b.NodeID] = append(all[b.NodeID], b.ID)
		}
	}
	for _, t := range store.Transfers.List(v) {
		if t.Source == cluster.FromStandby && !t.Busy() {
			all[t.To] = append(all[t.To], t.ID)
		}
	}

	return all
}

// chooseTarget returns the node for the standbys of a unit, or nil. That node may be away for a moment.
func (p *planner) chooseTarget(u *Unit) *cluster.Node {
	if !slices.ContainsFunc(u.Sets, (*Set).wantsStandby) {
		return nil
	}

	type candidate struct {
		node    *cluster.Node
		refused time.Time // zero unless that was lately
		newest  time.Time
		has     int // 2 if it is the last choice, 1 if it has a part
	}
	var all []candidate

	for _, n := range p.v.Nodes() {
		c := candidate{node: n}
		if p.hasPart(u, n.ID) {
			c.has = 1
		}
		for _, s := range u.Sets {
			h := p.history(s)
			if at, _ := p.standbyOn(s, n.ID); at.After(c.newest) {
				c.newest = at
			}
			if r := h.refusals[n.ID]; p.now.Sub(r.at) < refusalTime {
				c.refused = r.at
			}
			if h.target == n.ID {
				c.has = 2
			}
		}

		// A new standby waits until all are known. Without a service, it is not known where the data may go.
		mayBegin := p.complete(p.v) && len(u.Services) > 0 && n.Ready()
		mayStay := c.has > 0 && !n.Draining() && !n.Paused() && (!n.Down() || n.RebootOrdered())
		if (mayBegin || mayStay) && takesPart(n) && !n.Disk.Full && u.suits(n) {
			all = append(all, c)
		}
	}
	if len(all) == 0 {
		return nil
	}

	best := slices.MinFunc(all, func(a, b candidate) int {
		return cmp.Or(a.refused.Compare(b.refused), b.newest.Compare(a.newest), b.has-a.has,
			p.held[a.node.ID]-p.held[b.node.ID], cmp.Compare(a.node.Hostname(), b.node.Hostname()))
	})
	if best.has == 0 {
		p.held[best.node.ID] += len(u.Sets)
	}
	for _, s := range u.Sets {
		p.history(s).target = best.node.ID
	}

	return best.node
}

// targetOf returns the node for the standby of a set, or nil.
func (p *planner) targetOf(s *Set) *cluster.Node {
	if !s.wantsStandby() {
		return nil
	}

	return p.targets[s.Unit]
}

// setRhythms gives each set its intervals, within the budgets of its tasks and its node.
func (p *planner) setRhythms(units []*Unit) {
	loads := map[string][]*load{} // by node

	for _, u := range units {
		for _, s := range u.Sets {
			h, r := p.history(s), &rhythm{services: s.backedUpBy(p.v)}
			p.rhythms[s] = r

			if len(r.services) > 0 && s.wantsFrequentBackups() {
				r.backup = load{backupCost(p.v, r.services), backupEvery}
				r.pass.interval = backupEvery
				loads[u.Home] = append(loads[u.Home], &r.backup)
			}
			if p.targetOf(s) != nil {
				r.pass.interval = passEvery
			}
			if r.pass.interval > 0 {
				r.pass = load{min(h.cpu[0], h.cpu[1]), max(r.pass.interval, h.leastInterval())} // one costly pass, as the first, does not count
				loads[u.Home] = append(loads[u.Home], &r.pass)
			}
		}
	}

	for _, ofNode := range loads {
		shareBudget(ofNode)
	}
}

// leastInterval returns the time that must lie between two passes because of the last one.
func (h *history) leastInterval() time.Duration {
	switch {
	case h.obstacle == datacall.NoRoom:
		return backupEvery
	case h.slow > 0:
		return min(pauseShare*cluster.MaxPassPause<<min(max(h.slow-2, 0), 10), maxBackoff)
	}

	return pauseShare * min(h.pause, cluster.MaxPassPause)
}

func (p *planner) planPass(s *Set, running map[string]int) {
	h, interval, target := p.history(s), p.rhythms[s].pass.interval, p.targetOf(s)
	if interval == 0 || !s.isPresent(p.v) || !takesPart(p.v.Node(s.Unit.Home)) {
		h.since = time.Time{}
		return
	}
	h.since = cmp.Or(h.since, p.now)

	if !target.Up() || p.nodes[target.ID] == nil {
		target = nil
	}
	if target != nil {
		at, _ := p.standbyOn(s, target.ID)
		for _, service := range s.Unit.Services {
			if !at.IsZero() && service.Spec.TaskTemplate.ContainerSpec != nil {
				p.repeat(pullImage{target.ID, service}, maxBackoff)
			}
		}
	}

	// A standby that has fallen behind, or is on a new node, need not wait for the next turn.
	if h.obstacle == datacall.Outdated || target != nil && h.err == "" && p.lags(s, target) {
		interval = max(retryAfter, h.leastInterval())
	}

	isSettled := func(o *cluster.LocalVolume) bool { return p.passed(o.CreatedAt, firstPassAfter) }
	isDue := slices.ContainsFunc(s.Volumes, isSettled) && p.passed(h.began, interval) && running[s.Unit.Home] < maxPasses
	if !h.running && isDue {
		running[s.Unit.Home]++
	}
	if h.running || isDue {
		p.jobs = append(p.jobs, makePass{s, target, p.nextStandbys(s, target)})
	}
}

// nextStandbys describes the standbys that a pass makes on a node, which may be nil.
func (p *planner) nextStandbys(s *Set, n *cluster.Node) []datacall.Standby {
	all := s.Standbys()
	if n == nil {
		return all
	}

	for i := range all {
		all[i].Automatic = s.Unit.isAutomatic(p.v)
		if old := p.nodes[n.ID].standbys[all[i].Name]; old.Snapshot != "" && old.Copy != all[i].Copy && p.fateOfFormer(old) == deleted {
			all[i].Replaces = old.Copy
		}
	}

	return all
}

// lags reports whether the standby of a set on a node is not of its last pass, or lacks a change of the labels.
func (p *planner) lags(s *Set, n *cluster.Node) bool {
	at, automatic := p.standbyOn(s, n.ID)
	return at.Before(p.history(s).same) || automatic != s.Unit.isAutomatic(p.v)
}

// planRecovery recovers a unit automatically, if its node has been down for long enough and all its standbys are recent.
func (p *planner) planRecovery(u *Unit) {
	n := p.v.Node(u.Home)
	if n == nil || !n.Down() || n.Left() || n.RebootOrdered() || len(u.Sets) == 0 || !u.isAutomatic(p.v) {
		return
	}

	for _, s := range u.Sets {
		if p.automaticRefusal(p.v, s) != "" || isInTransfer(p.v, s.Names()...) {
			return
		}
	}
	if p.passed(n.Status.Since, cluster.RecoveryWait) {
		p.repeat(recoverUnit{u}, 3*retryAfter)
	}
}

// automaticRefusal returns why the standby of a set whose node is down is not used automatically, or "".
func (f *facts) automaticRefusal(v store.View, s *Set) string {
	holder, at := f.newestStandby(v, s)
	if holder == nil {
		return "it is not recovered automatically, since no node that is up has its standby"
	}
	if _, automatic := f.standbyOn(s, holder.ID); !automatic {
		return "it is not recovered automatically, since that was turned on after its last sync"
	}
	if n := v.Node(s.Unit.Home); n != nil && n.Status.Since.Sub(at) > cluster.MaxAutomaticLoss {
		return fmt.Sprintf("it is not recovered automatically, since that would give up more than %.0f minutes of writes", cluster.MaxAutomaticLoss.Minutes())
	}

	return ""
}

func isInTransfer(v store.View, names ...string) bool {
	return slices.ContainsFunc(store.Transfers.List(v), func(t *cluster.Transfer) bool { return t.Busy() && t.Has(names...) })
}
