package timeline

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// facts returns a timeline entry for each boot, address, restore, maintenance, deploy and update that the swarm's state
// shows. The Time of an entry is zero if the state does not say when it began.
func facts(now time.Time, v store.View) (all []cluster.TimelineEntry) {
	add := func(key, state string, h cluster.Happening) {
		all = append(all, cluster.TimelineEntry{Key: key, State: state, Happening: h})
	}
	for _, n := range v.Nodes() {
		if !n.BootedAt.IsZero() && n.Boot.Started != 0 {
			add("boot/"+n.ID, stamp(n.BootedAt), boot(n))
		}
		for _, f := range n.Floats {
			add("float/"+f.Addr().String(), n.ID, cluster.Happening{
				Kind: cluster.HappenedAddress, NodeID: n.ID, Title: "Floating address " + f.Addr().String() + " moved to " + n.Hostname(),
			})
		}
		if title := map[bool]string{true: " was added to", false: " was removed from"}[n.DNS.Listed]; n.DNS.Listed || !n.DNS.CachedUntil.IsZero() {
			add("dns/"+n.ID, title, cluster.Happening{Kind: cluster.HappenedAddress, NodeID: n.ID, Title: "Node " + n.Hostname() + title + " the DNS records"})
		}
	}
	if at := v.Cluster().RestoredAt; !at.IsZero() {
		add("restore", stamp(at), cluster.Happening{Kind: cluster.HappenedRestore, Time: at, Ended: at, Title: "The swarm was restored from a backup"})
	}
	for _, t := range store.Transfers.List(v) {
		if t.Backup != "" || t.Reinstalls() {
			add("restore/"+t.ID, "", restore(v, t))
		}
	}
	for _, s := range store.Stacks.List(v) {
		if m := s.Maintenance; m != nil {
			add("maintenance/"+s.Name, stamp(m.Since), cluster.Happening{
				Kind: cluster.HappenedMaintenance, Time: m.Since, Stack: s.Name, Author: m.Who, Title: "Maintenance of stack " + s.Name,
			})
		}

		h := store.History(v, s.Name)
		for i, r := range h {
			// Older revisions already have their entries, which can expire only once they are no longer listed here.
			recent := r.Settled().IsZero() || i >= len(h)-2 || now.Sub(r.Settled()) < time.Hour
			if recent && !r.Phase.Unbuilt() { // until it is built, a commit may lose its number
				add("deploy/"+s.Name+"/"+strconv.Itoa(r.Number), stamp(r.Began()), deploy(h, r))
			}
		}
	}
	for _, s := range v.Services() {
		if h, byHand := update(now, v, s); byHand {
			add("update/"+s.ID, stamp(h.Time), h)
		}
	}
	return all
}

// update returns the start of a service's update, if that is recent and no part of a deploy.
func update(now time.Time, v store.View, s *cluster.Service) (h cluster.Happening, byHand bool) {
	if s.Update == nil || s.Update.StartedAt == nil || now.Sub(*s.Update.StartedAt) > time.Hour {
		return h, false
	}
	at, stack := s.Update.StartedAt.UTC(), s.Spec.Labels[cluster.LabelStack]
	if history := store.History(v, stack); history.Current().Phase.UnderWay() || !at.After(history.Live().Settled()) {
		return h, false
	}
	return cluster.Happening{Kind: cluster.HappenedDeploy, Time: at, Ended: at, Stack: stack, ServiceID: s.ID, Title: "Update of service " + s.Spec.Name}, true
}

// stamp returns a time as a TimelineEntry.State, so that each new time begins a new entry.
func stamp(t time.Time) string { return strconv.FormatInt(t.UnixNano(), 10) }

// leadership returns the entry for the election of this leader.
func (p *planner) leadership() cluster.TimelineEntry {
	return cluster.TimelineEntry{Key: "leader", State: stamp(p.began), Happening: cluster.Happening{
		Kind: cluster.HappenedLeader, Time: p.began, Ended: p.began, Title: "Manager " + p.leader + " became the leader",
	}}
}

// removals returns an entry for each node that was removed in this term and has none yet. It spans the time for which
// the node was down.
func (p *planner) removals(now time.Time, v store.View) (all []cluster.TimelineEntry) {
	if p.nodes == nil {
		p.nodes = map[string]*cluster.Node{}
	}
	for _, n := range v.Nodes() {
		p.nodes[n.ID] = n
	}

	for _, id := range slices.Sorted(maps.Keys(p.nodes)) {
		n, key := p.nodes[id], "removal/"+id
		if v.Node(id) != nil {
			continue
		}
		if p.last(key) != nil || n.Description == nil { // a node that has never connected had no tasks
			delete(p.nodes, id)
			continue
		}

		h := cluster.Happening{
			Kind: cluster.HappenedRemoval, Time: now, Ended: now, NodeID: id, Name: n.Hostname(),
			Title: "Node " + n.Hostname() + " was removed",
		}
		if n.Down() && now.Sub(n.Status.Since) < cluster.TimelineAge {
			h.Time, h.Title = n.Status.Since.UTC(), "Node "+n.Hostname()+" was down, and was removed"
		}
		all = append(all, cluster.TimelineEntry{Key: key, Happening: h})
	}

	return all
}

// boot returns the entry for the last boot of a node, which spans the time for which the node was down.
func boot(n *cluster.Node) cluster.Happening {
	h := cluster.Happening{Kind: cluster.HappenedBoot, Time: n.BootedAt.Add(-n.Boot.Downtime), Ended: n.BootedAt, NodeID: n.ID}
	if h.Title = "Node " + n.Hostname() + " was shut down, and booted"; n.Boot.Unplanned {
		h.Title, h.Detail, h.Trouble = "Node "+n.Hostname()+" went down without a shutdown, and booted", "the power failed, or the kernel crashed", true
	}
	return h
}

// restore returns the entry for a transfer that restores volumes.
func restore(v store.View, t *cluster.Transfer) cluster.Happening {
	h := cluster.Happening{Kind: cluster.HappenedRestore, Time: t.CreatedAt, Title: "Restore of " + strings.Join(t.Names(), ", "), Detail: t.Err}
	if len(t.Volumes) > 0 {
		h.Stack = t.Volumes[0].Labels[cluster.LabelStack]
	}
	if len(t.Services) > 0 {
		if s := v.Service(t.Services[0]); s != nil {
			h.ServiceID, h.Stack = s.ID, s.Spec.Labels[cluster.LabelStack]
		}
	}
	if b := store.Backups.Get(v, t.Backup); b != nil {
		h.Title += " from the backup of " + b.Time().UTC().Format(cluster.BackupTime)
	}
	if t.Ended() {
		h.Title, h.Ended, h.Trouble = h.Title+": "+string(t.Phase), t.Since, t.Phase == cluster.TransferFailed
	}
	return h
}

// deploy returns the entry for a revision. Its author is the client that has asked for it, never that of its commit.
func deploy(history cluster.History, r *cluster.Revision) cluster.Happening {
	h := cluster.Happening{
		Kind: cluster.HappenedDeploy, Time: r.Began(), Ended: r.Settled(), Stack: r.Stack, Author: revision.Who(r),
		Title:   fmt.Sprintf("Deploy of stack %s, revision %d", r.Stack, r.Number),
		Trouble: r.Phase == cluster.Failed && (r.Applied || !r.FailedWith(cluster.FailedCancelled)),
	}

	if r.Phase == cluster.Blocked { // nothing happens until a user decides
		h.Ended = r.Entered(cluster.Blocked)
	}

	if r.Cause != cluster.ByHand {
		h.Title += ", " + revision.Title(r)
	}
	if r.Cause == cluster.ByCommit && r.Commit.Author != "" {
		h.Title += " of " + r.Commit.Author
	}

	if !r.Phase.UnderWay() {
		h.Title += ": " + revision.Status(r)
		h.Detail = revision.Result(history, r)
	}

	return h
}
