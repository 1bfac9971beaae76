package problems

import (
	"cmp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// A consequence can be noticed before or after its cause. These are the longest times between the two.
const (
	detection       = 90 * time.Second
	nodeDetection   = 30 * time.Second // before a node is found to be down
	deployDetection = 3 * time.Minute  // before a watch decides
)

// Explain sets the Cause of each problem that another one explains, to the key of the first in the chain. The table must
// name the other as a cause, the two must be related, and they must have begun together. So an old problem never hides a
// new outage. The cause of an error is an error too.
func Explain(v store.View, all []Found) {
	byKind := map[health.Kind][]*Found{}
	for i := range all {
		kind := health.Kind(all[i].Condition)
		byKind[kind] = append(byKind[kind], &all[i])
	}
	causes := map[*Found]*Found{}
	for i := range all {
		if p := &all[i]; p.Severity != skepapi.SeverityNote {
			causes[p] = causeOf(v, p, byKind)
		}
	}
	for p, c := range causes {
		for p.Cause = ""; c != nil; c = causes[c] { // the table has no cycle
			p.Cause = c.Key()
			if p.Severity == skepapi.SeverityError {
				c.Severity = p.Severity
			}
		}
	}
}

// causeOf returns the direct cause of a problem, or nil.
func causeOf(v store.View, p *Found, byKind map[health.Kind][]*Found) *Found {
	r := p.rule()
	for _, kind := range r.Causes {
		for _, c := range byKind[kind] {
			// A change that was undone explains only the failure of its deploy, and what led to the rollback of a stack.
			applies := !c.Undone || r.Scope == health.Stack || c.Is(health.Deploy) && p.Since.Before(c.Attempt)
			sameRevision := c.Is(health.Commit) && p.Is(health.Deploy) && c.Attempt.Equal(p.Attempt)
			if applies && (sameRevision || beganTogether(c, p)) && reaches(v, c, p) {
				return c
			}
		}
	}
	// One fault often shows on several ports, files or paths of a node, or on several nodes of a service.
	repeatsOnNode := r.Scope == health.Host || p.Is(health.Path) || p.Is(health.TaskDiskFull)
	if !repeatsOnNode && r.Scope != health.Task {
		return nil
	}
	for _, c := range byKind[r.Kind] {
		first := cmp.Or(c.Since.Compare(p.Since), cmp.Compare(c.Key(), p.Key())) < 0
		sameFault := repeatsOnNode && c.NodeID == p.NodeID && c.Stack == p.Stack || r.Scope == health.Task && c.ServiceID == p.ServiceID
		if first && sameFault && beganTogether(c, p) {
			return c
		}
	}
	return nil
}

func beganTogether(cause, p *Found) bool {
	early := detection
	if cause.Is(health.NodeDown) {
		early = nodeDetection
	} else if cause.Is(health.Deploy) {
		early = deployDetection
	}
	after := p.Since.Sub(cause.Since)
	return after >= -early && after <= max(cause.Delay, detection)
}

// reaches reports whether the subject of cause can affect that of p.
func reaches(v store.View, cause, p *Found) bool {
	requests := p.Is(health.Site) || p.Is(health.Routes)
	switch check := cause.rule().Check; {
	case cause.rule().Scope == health.Stack, p.rule().Scope == health.Stack:
		return cause.Stack == p.Stack
	case cause.ServiceID != "":
		return cause.ServiceID == p.ServiceID || MayNeed(v, p.ServiceID, cause.ServiceID) ||
			requests && connected(v, p.ServiceID, cause.ServiceID) && slices.ContainsFunc(v.Services(), func(between *cluster.Service) bool {
				return MayNeed(v, p.ServiceID, between.ID) && MayNeed(v, between.ID, cause.ServiceID)
			})
	case cause.NodeID == "", p.NodeID == "" && p.ServiceID == "":
		return true
	case p.NodeID != "":
		return cause.NodeID == p.NodeID
	case requests && (check == "network" || check == "firewall"): // requests pass through every node
		return true
	}
	return slices.ContainsFunc(v.TasksOn(cause.NodeID), func(t *cluster.Task) bool {
		recent := !t.Status.State.Terminal() || t.Status.At.After(cause.Since.Add(-nodeDetection))
		return recent && (connected(v, t.ServiceID, p.ServiceID) || mayNeedNeighborOf(v, p.ServiceID, t.ServiceID))
	})
}

// mayNeedNeighborOf reports whether the service id may need any service that is connected to the service otherID,
// such as the proxy in front of a database.
func mayNeedNeighborOf(v store.View, id, otherID string) bool {
	return slices.ContainsFunc(v.Services(), func(s *cluster.Service) bool { return connected(v, s.ID, otherID) && MayNeed(v, id, s.ID) })
}

// MayNeed reports whether the service id is likely to depend on the service otherID, which is no job: it can reach it, and
// names it in its variables or command line. If reaching it were enough, any worker that crashes would hide the outage of a site.
func MayNeed(v store.View, id, otherID string) bool {
	if !connected(v, id, otherID) && !shareNetwork(v.Service(id), v.Service(otherID)) || cluster.Job(v.Service(otherID).Spec) {
		return false
	}
	other, c := v.Service(otherID), cmp.Or(v.Service(id).Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
	name := strings.TrimPrefix(other.Spec.Name, other.Spec.Labels[cluster.LabelStack]+"_")
	return slices.ContainsFunc(slices.Concat(c.Env, c.Command, c.Args), func(text string) bool {
		return hasName(text, name) || hasName(text, other.Spec.Name)
	})
}

// hasName reports whether a text has a host name as a whole word: "postgres://db:5432" has db, and "feedback" does not.
func hasName(text, name string) bool {
	separates := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '_' && r != '-' }
	return slices.Contains(strings.FieldsFunc(text, separates), name)
}

// connected reports whether two services are the same or are in one stack. Without a stack, a common network counts.
func connected(v store.View, id, otherID string) bool {
	a, b := v.Service(id), v.Service(otherID)
	if a == nil || b == nil {
		return false
	}
	if stack, other := a.Spec.Labels[cluster.LabelStack], b.Spec.Labels[cluster.LabelStack]; stack != "" && other != "" {
		return stack == other
	}
	return id == otherID || shareNetwork(a, b)
}

// shareNetwork reports whether two services have a common network. Each may be nil.
func shareNetwork(a, b *cluster.Service) bool {
	return a != nil && b != nil && slices.ContainsFunc(a.Spec.TaskTemplate.Networks, func(n swarm.NetworkAttachmentConfig) bool {
		return slices.ContainsFunc(b.Spec.TaskTemplate.Networks, func(m swarm.NetworkAttachmentConfig) bool { return m.Target == n.Target })
	})
}
