// Package alert tells receivers when a problem begins and when it ends.
//
// The leader finds problems in the state and among the conditions of its board. One that lasts becomes an alert in the store,
// together with the receivers that are due. Each delivery is recorded before the next one to that receiver begins, so a new
// leader repeats at most one message. Only the absence of a leader is reported by the other managers; see Leaderless.
package alert

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Kinds of problems that get special treatment. rules has the others.
const (
	kindReplicas = "replicas"
	kindUpdate   = "update"
	kindHook     = "hook"
	kindJob      = "job"
	kindReceiver = "receiver"
	kindNode     = "node"
	kindDisk     = "disk"
	kindNoLeader = "no-leader"
)

// urgency says how long a problem must last before it is reported.
type urgency int

const (
	normal   urgency = iota // the swarm's delay
	happened                // a failure that has happened, and does not go away by waiting
	tolerant                // what is often planned or passes by itself, such as a reboot
)

const (
	defaultDelay = 2 * time.Minute
	// minNodeDelay lets the services of a lost node show their conditions, so that its message can name them.
	minNodeDelay = 45 * time.Second
	maxReason    = 1000
)

// delayOf returns how long an ordinary problem must last in a swarm, and how long it must be gone.
func delayOf(v store.View) time.Duration {
	if c := v.Cluster(); c != nil && c.Spec != nil && c.Spec.Labels[labels.AlertAfter] != "" {
		return cmp.Or(labels.Parse(c.Spec.Labels).AlertAfter, defaultDelay)
	}
	return defaultDelay
}

// delay returns how long a problem of this urgency must last. usual is the result of delayOf.
func (u urgency) delay(usual time.Duration) time.Duration {
	switch u {
	case happened:
		return usual / 8
	case tolerant:
		return 5 * usual
	}
	return usual
}

// problem is a problem that is present.
type problem struct {
	cluster.Problem
	delay time.Duration
	// updateBegan is set for a failed update. It tells a second failure from the first, which may still be reported.
	updateBegan time.Time
}

// rule turns a condition into a problem. In the texts, NAME stands for its subject.
type rule struct {
	kind          string
	urgency       urgency
	title, advice string
}

var rules = map[health.Kind]rule{
	health.Replicas: {kindReplicas, normal, "Service NAME lacks replicas",
		"See 'skep service ps --no-trunc NAME' and 'skep service logs NAME'."},
	health.Update: {kindUpdate, happened, "The update of service NAME has failed",
		"See 'skep service ps --no-trunc NAME', correct the cause and deploy again."},
	health.Hook: {kindHook, happened, "A command of the update of service NAME has failed", "Correct the cause and deploy again."},
	health.Schedule: {kindJob, happened, "Job NAME has failed or has not run",
		"See 'skep job history NAME'. 'skep job run NAME' tries again."},
	health.Follow: {"follow", tolerant, "Service NAME does not follow its image",
		"Check the image and the credentials of its registry, and see 'skep service ps --no-trunc NAME'."},
	health.Scale:  {"scale", tolerant, "Service NAME cannot scale", "See 'skep service ps NAME'. It may need another node."},
	health.Routes: {"routes", normal, "The gateway cannot serve service NAME", "See 'skep gateway status'."},
	health.Certificate: {"certificate", tolerant, "Service NAME gets no certificate",
		"See 'skep gateway status'. Correct the cause, often a DNS record or a closed port, and run 'skep gateway retry'."},
	health.CertificateExpires: {"certificate-expires", normal, "A certificate of the gateway expires",
		"Add a secret with a new certificate, or remove the old one."},
	health.Data: {"data", normal, "Service NAME is not where its data is", "See 'skep volume ls --nodes'."},
	health.Backup: {"backup", happened, "Service NAME is not backed up",
		"See 'skep backup ls NAME'. 'skep backup run NAME' tries again."},
	health.SwarmBackup: {"swarm-backup", happened, "The swarm is not backed up to target NAME",
		"See 'skep backup ls --all'. 'skep backup run' tries again."},
	health.TargetOwner: {"target-owner", happened, "Backups to target NAME have stopped: another swarm owns it",
		"To write to it from this swarm, run 'skep backup target add --take-over NAME'. To only read it, use --read-only instead."},
	health.SwarmPlugin: {"plugin", normal, "Plugin NAME does not work on some nodes", "See 'skep plugin ls --nodes'."},
	health.Receiver: {kindReceiver, tolerant, "Alerts do not reach receiver NAME",
		"See 'skep alert receivers', and try it with 'skep alert test NAME'."},
}

// findProblems returns what is wrong now: nodes first, then the conditions in their order.
func findProblems(v store.View, conditions []health.Condition) (all []problem) {
	delay := delayOf(v)
	for _, n := range v.Nodes() {
		if p, lost := lostNode(v, n, conditions, delay); lost {
			all = append(all, p)
		}
		if n.Disk.Warning != "" && !departed(n) {
			all = append(all, problem{delay: delay, Problem: cluster.Problem{
				Kind: kindDisk, Name: n.Hostname(), NodeID: n.ID, Title: "The disk of node " + n.Hostname() + " is filling",
				Reason: n.Disk.Warning, Advice: "See 'skep system df --nodes', and remove data or enlarge the disk.",
			}})
		}
	}
	for _, c := range conditions {
		r, reported := rules[c.Kind]
		if !reported {
			continue
		}
		p := problem{Problem: cluster.Problem{Name: c.About, Reason: clip(c.Detail, maxReason), Since: c.Since}}
		if slices.Contains(health.ServiceKinds(), c.Kind) {
			s := store.Services.Named(v, c.About)
			if s == nil {
				continue
			}
			p.ServiceID, p.Stack = s.ID, s.Spec.Labels[cluster.LabelStack]
			if u := s.Update; (c.Kind == health.Update || c.Kind == health.Hook) && u != nil && u.StartedAt != nil && u.State != swarm.UpdateStateUpdating {
				p.updateBegan = *u.StartedAt
			}
			if c.Kind == health.Replicas && cluster.Job(s.Spec) { // a job without a schedule
				r = rule{kindJob, normal, rules[health.Schedule].title, r.advice}
			}
		}
		p.Kind, p.Title, p.Advice = r.kind, strings.ReplaceAll(r.title, "NAME", c.About), strings.ReplaceAll(r.advice, "NAME", c.About)
		if c.Kind == health.Replicas && strings.Contains(c.Detail, cluster.WaitsFor+"volume ") { // the replica waits for a move, restore or backup
			r.urgency = tolerant
		}
		p.delay = r.urgency.delay(delay)
		all = append(all, p)
	}
	return all
}

// departed reports whether a node is down on purpose: it has left the swarm, or is a worker that was drained.
func departed(n *cluster.Node) bool {
	return n.Down() && (n.Status.Message == cluster.NodeLeft || n.Draining() && n.Manager == nil)
}

// lostNode returns the problem of a node that is down, or of a manager that is reported as unreachable.
func lostNode(v store.View, n *cluster.Node, conditions []health.Condition, delay time.Duration) (p problem, lost bool) {
	unreachable := indexOfUnreachable(conditions, n)
	neverJoined := n.Description == nil && n.Manager == nil // the answer to its join was lost
	if !n.Down() && unreachable < 0 || departed(n) || neverJoined {
		return p, false
	}
	name := n.Hostname()
	p.delay, p.Problem = max(delay, minNodeDelay), cluster.Problem{
		Kind: kindNode, Name: name, NodeID: n.ID, Title: "Node " + name + " is down", Reason: n.Status.Message, Since: n.Status.Since,
		Advice: "Start the host or its daemon. If it is gone for good, run 'skep node rm " + name + "'.",
	}
	switch {
	case !n.Down():
		p.Reason, p.Since = clip(conditions[unreachable].Detail, maxReason), conditions[unreachable].Since
	case n.Status.Message == cluster.NodeHalted:
		p.delay, p.Reason = max(p.delay, tolerant.delay(delay)), "the host was shut down and has not returned"
	}
	if n.Manager != nil {
		p.Title = "Manager " + name + " is down"
		p.Reason += quorum(v, conditions)
		p.Advice = "Start the host or its daemon, and unlock it if the swarm has autolock. If it is gone for good, run " +
			"'skep node demote " + name + "' and 'skep node rm " + name + "', and add another manager."
	}
	return p, true
}

// indexOfUnreachable returns the index of the condition that reports a manager as unreachable, or -1.
func indexOfUnreachable(conditions []health.Condition, n *cluster.Node) int {
	return slices.IndexFunc(conditions, func(c health.Condition) bool {
		return n.Manager != nil && c.Kind == health.ManagerUnreachable && c.About == n.Hostname()
	})
}

// quorum returns a text that says how many managers are up, and how many the swarm needs.
func quorum(v store.View, conditions []health.Condition) string {
	managers, up := 0, 0
	for _, n := range v.Nodes() {
		if n.Manager != nil {
			if managers++; !n.Down() && indexOfUnreachable(conditions, n) < 0 {
				up++
			}
		}
	}
	return fmt.Sprintf("; %d of %d managers are up, and the swarm needs %d", up, managers, managers/2+1)
}

// clip limits a text to about n bytes.
func clip(text string, n int) string {
	if len(text) <= n {
		return text
	}
	return strings.ToValidUTF8(text[:n], "") + "…"
}
