package reboot

import (
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// The functions that return a string name what a reboot waits for, or "".

// danger names a fault of a node or of the swarm, with which it cannot spare a node.
func (p *planner) danger(n *cluster.Node) string {
	if p.v.Recovery() != nil {
		return "the restore of the swarm"
	}
	for _, other := range p.v.Nodes() {
		if !other.Up() && (other.ID == n.ID || !other.Down()) { // a node that is down by accident is among the problems
			return "node " + other.Hostname() + " to connect"
		}
	}
	for _, x := range p.problems() {
		if !n.Reboot.Force && x.Severity == skepapi.SeverityError && x.ServiceID == "" && x.Stack == "" {
			return "the end of a problem: " + x.Title
		}
	}
	return ""
}

// weakService names a service that the reboot would harm further. The services of a stack that have data count as one,
// since they may be the members of a database.
func (p *planner) weakService(n *cluster.Node) string {
	if n.Reboot.Force {
		return ""
	}
	here, stacks := map[string]bool{}, map[string]bool{}
	for _, t := range p.v.TasksOn(n.ID) {
		s := p.v.Service(t.ServiceID)
		if s == nil || slot.RunsToEnd(s) || !slot.Serves(p.v, t) {
			continue
		}
		if slot.NewOutdated(s, p.v).Has(t) { // its successor would have the version that fails
			return "the update of service " + s.Spec.Name + " to complete or roll back"
		}
		here[s.ID] = true
		if stack := s.Spec.Labels[cluster.LabelStack]; stack != "" && slot.Stays(p.v, t) {
			stacks[stack] = true
		}
	}
	stays := func(t *cluster.Task) bool { return t.Active() && slot.Stays(p.v, t) }
	for _, s := range p.v.Services() {
		related := stacks[s.Spec.Labels[cluster.LabelStack]] && !slot.RunsToEnd(s) && slices.ContainsFunc(p.v.TasksOf(s.ID), stays)
		if (here[s.ID] || related) && !slot.Healthy(p.v, s.ID) {
			return allReplicas(s)
		}
	}
	return ""
}

// unhealthy names a service that was healthy when the reboot began, and is not now.
func (p *planner) unhealthy(r *cluster.Reboot) string {
	for _, id := range r.Services {
		if s := p.v.Service(id); s != nil && !slot.Healthy(p.v, id) {
			return allReplicas(s)
		}
	}
	return ""
}

func allReplicas(s *cluster.Service) string {
	return "all replicas of " + s.Spec.Name + " to be healthy"
}

// work names a backup, move, deploy or job that the reboot would interrupt.
func (p *planner) work(n *cluster.Node) string {
	for _, b := range store.Backups.List(p.v) {
		// Backups that become due during a reboot wait for it, and run before the next one.
		if b.State == cluster.BackupRunning || b.State == cluster.BackupPending && !n.Reboot.Begun() {
			return "a backup to target " + b.Target
		}
	}
	for _, t := range store.Transfers.List(p.v) {
		if t.Busy() {
			return "the move or restore of " + slot.Volumes(t.Names())
		}
	}
	for _, s := range store.Stacks.List(p.v) {
		if waits := p.deploy(s.Name); waits != "" {
			return waits
		}
	}
	for _, t := range p.v.TasksOn(n.ID) {
		switch s := p.v.Service(t.ServiceID); {
		case s == nil || !t.MayBeAlive():
		case slot.RunsToEnd(s):
			return "job " + s.Spec.Name
		case s.Update != nil && (s.Update.State == swarm.UpdateStateUpdating || s.Update.State == swarm.UpdateStateRollbackStarted):
			return "the update of service " + s.Spec.Name
		}
	}
	return ""
}

// deploy names the deploy of a stack that has not ended. Of one that is only monitored, it says for how long.
func (p *planner) deploy(stack string) (waits string) {
	for _, r := range store.History(p.v, stack) {
		if r.Phase.Ended() || r.Phase == cluster.Blocked {
			continue
		}
		if r.Phase != cluster.Monitoring || r.Order == nil {
			return "the deploy of stack " + stack
		}

		var length time.Duration
		for name := range r.Order.Watched {
			if s := p.v.ServiceByName(name); s != nil {
				length = max(length, s.WatchTime())
			}
		}

		end := r.Entered(cluster.Monitoring).Add(length).UTC().Format(time.TimeOnly)
		waits = fmt.Sprintf("the monitoring of stack %s, which takes %v and should end at %s UTC", stack, length, end)
	}

	return waits
}

// entry names a way by which clients still reach the node although another could serve them.
func (p *planner) entry(n *cluster.Node) string {
	// The last node of one family may still have to leave the records of the other.
	ttlOver := p.elapsed(n.Reboot.Since, reportTime+store.GatewaySettings(p.v).TTL())
	switch {
	case n.DNS.Listed && !(ttlOver && (n.DNS.Last || n.Reboot.Force)):
		return "its DNS records to be removed ('skep gateway status' shows them)"
	case n.DNS.CachedUntil.After(p.now):
		return "its DNS records to expire at " + n.DNS.CachedUntil.UTC().Format(time.TimeOnly) + " UTC"
	}
	return ""
}

// starved reports whether a replica of the withdrawing node finds no other, as after a crash or
// an update.
func (p *planner) starved(n *cluster.Node) bool {
	return slices.ContainsFunc(p.v.TasksOn(n.ID), func(old *cluster.Task) bool {
		return slices.Contains(n.Reboot.Services, old.ServiceID) && slices.ContainsFunc(p.v.TasksAt(old.ServiceID, old.Key()), func(t *cluster.Task) bool {
			return t.Active() && t.Status.State == cluster.StatePending && t.Status.Err != "" && p.elapsed(t.CreatedAt, reportTime)
		})
	})
}
