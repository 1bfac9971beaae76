package slot

import (
	"bytes"
	"cmp"
	"encoding/json"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// specChange is the difference between two versions of a service's spec.
type specChange int

const (
	specSame        specChange = iota // no difference for tasks
	specConstraints                   // only placement constraints differ; a task stays on a node that meets them
	specDifferent                     // tasks must be replaced
)

// compareSpecs compares a spec with the current one. Only the task template, the endpoint and
// labels that affect tasks count.
func compareSpecs(cur, other *swarm.ServiceSpec) specChange {
	if cur == other {
		return specSame
	}
	if !sameEndpoint(cur.EndpointSpec, other.EndpointSpec) || cur.Labels[labels.SecretEnv] != other.Labels[labels.SecretEnv] ||
		cur.Labels[labels.Link] != other.Labels[labels.Link] ||
		cluster.Shares(cur) != cluster.Shares(other) || // with skep.weight, tasks join the ingress network
		cluster.DNSRR(cur) && cur.Labels[labels.IP] != other.Labels[labels.IP] || // with dnsrr, skep.ip is the address of the task
		cluster.HostPorts(cur) && (cur.Labels[labels.PublishAddress] != other.Labels[labels.PublishAddress] ||
			cur.Labels[labels.PublishSources] != other.Labels[labels.PublishSources]) {
		return specDifferent
	}
	if same(cur.TaskTemplate, other.TaskTemplate) {
		return specSame
	}
	a, b := cur.TaskTemplate, other.TaskTemplate
	a.Placement, b.Placement = placementButConstraints(a.Placement), placementButConstraints(b.Placement)
	if same(a, b) {
		return specConstraints
	}
	return specDifferent
}

// Outdated decides which tasks an update must replace. It compares each version of the spec once.
type Outdated struct {
	svc      *cluster.Service
	v        view
	changes  map[uint64]specChange
	routedIn *cluster.Network // nil unless the gateway sends requests to the tasks
}

// view is the part of store.View that Outdated needs.
type view interface {
	SpecOf(serviceID string, version uint64) *cluster.ServiceSpecVersion
	Node(id string) *cluster.Node
	RoutedIn(spec *swarm.ServiceSpec) *cluster.Network
	HasStaleAddr(t *cluster.Task) bool
}

// NewOutdated returns an Outdated for the tasks of a service.
func NewOutdated(svc *cluster.Service, v view) Outdated {
	return Outdated{svc, v, map[uint64]specChange{svc.SpecVersion: specSame}, v.RoutedIn(svc.Spec)}
}

// Has reports whether a task must be replaced: its spec differs from the current one in more than
// constraints that its node meets, the gateway cannot reach it, or it is a failed attempt of an update that was resumed.
func (o Outdated) Has(t *cluster.Task) bool {
	if o.failedBeforeResume(t) {
		return true
	}
	if o.routedIn != nil && t.Lacks(o.routedIn.ID) && !o.v.HasStaleAddr(t) { // renumbering is not an update
		return true
	}
	c, known := o.changes[t.SpecVersion]
	if !known {
		c = specDifferent // also if the version is not in the store any more
		if taskSpec := o.v.SpecOf(t.ServiceID, t.SpecVersion); taskSpec != nil {
			c = compareSpecs(o.svc.Spec, taskSpec.Spec)
			// If a schedule runs the service by forced updates, other changes of the spec wait for the next run.
			if c != specSame && taskSpec.Spec.TaskTemplate.ForceUpdate == o.svc.Spec.TaskTemplate.ForceUpdate &&
				RunsByForce(o.svc) && runsByForce(taskSpec.Spec, taskSpec.Options()) {
				c = specSame // the task belongs to the current run
			}
		}
		o.changes[t.SpecVersion] = c
	}
	if c != specConstraints {
		return c == specDifferent
	}
	n := o.v.Node(t.NodeID)
	if n == nil {
		return true
	}
	cs, err := cluster.ParseConstraints(cluster.ConstraintsOf(o.svc.Spec))
	return err != nil || !cluster.MatchAll(cs, n)
}

// failedBeforeResume reports whether a task is from before the running update was resumed, and does not serve. The update
// tries its replica again before it stops another one, whatever the restart policy says.
func (o Outdated) failedBeforeResume(t *cluster.Task) bool {
	s := o.svc
	resumed := s.Updating() && s.Update.StartedAt != nil && s.Update.StartedAt.Equal(s.ResumedAt)

	return resumed && t.CreatedAt.Before(s.ResumedAt) && !t.Serves()
}

// same compares templates in their stored form, in which empty and missing lists are equal.
func same(a, b swarm.TaskSpec) bool {
	if reflect.DeepEqual(a, b) {
		return true
	}
	if a.ForceUpdate != b.ForceUpdate || runOtherCode(a.ContainerSpec, b.ContainerSpec) {
		return false
	}

	x, err1 := json.Marshal(a)
	y, err2 := json.Marshal(b)
	return err1 == nil && err2 == nil && bytes.Equal(x, y)
}

// runOtherCode finds the usual differences of two containers, which may be nil, without encoding them.
func runOtherCode(a, b *swarm.ContainerSpec) bool {
	if a == nil || b == nil {
		return false
	}

	return a.Image != b.Image || !slices.Equal(a.Env, b.Env) || !slices.Equal(a.Args, b.Args)
}

func sameEndpoint(a, b *swarm.EndpointSpec) bool {
	norm := func(e *swarm.EndpointSpec) swarm.EndpointSpec {
		out := swarm.EndpointSpec{Mode: swarm.ResolutionModeVIP}
		if e == nil {
			return out
		}
		out.Mode = cmp.Or(e.Mode, swarm.ResolutionModeVIP)
		out.Ports = slices.Clone(e.Ports)
		slices.SortFunc(out.Ports, swarm.PortConfig.Compare)
		if len(out.Ports) == 0 {
			out.Ports = nil
		}
		return out
	}
	return reflect.DeepEqual(norm(a), norm(b))
}

// placementButConstraints returns a copy of a placement without its constraints, normalized for comparison.
func placementButConstraints(p *swarm.Placement) *swarm.Placement {
	if p == nil {
		return &swarm.Placement{}
	}
	c := *p
	c.Constraints = nil
	if len(c.Preferences) == 0 {
		c.Preferences = nil
	}
	// Clients may add the platform of attestations, which no node has.
	c.Platforms = slices.DeleteFunc(slices.Clone(c.Platforms), func(p swarm.Platform) bool { return p.OS == "unknown" })
	if len(c.Platforms) == 0 {
		c.Platforms = nil
	}
	return &c
}
