package translate

import (
	"cmp"
	"path"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// chooseOrder makes start-first the default order of a service that has got a host name, or on which a service with a
// host name depended when it was created. If updates still interrupt a site, it explains why. A service that loses its
// host name keeps its default, and so does a site that other software has deployed.
func (t *translator) chooseOrder(s *compose.Service) {
	if compose.Job(&s.Spec) {
		return
	}
	running := t.running(s)
	wasRouted := running != nil && route.Wanted(running.Labels) // also by a host name of the stack's settings
	routed := route.Wanted(s.Spec.Labels) || wasRouted
	backsSite := t.backsASite(s.Name)
	partOfSite := routed || s.Build != nil && backsSite
	s.PrefersStartFirst = routed || backsSite
	if running != nil {
		deployed := t.deployed(s)
		addedSince := deployed.Name != "" && !route.Wanted(deployed.Spec.Labels)
		becameSite := routed && (addedSince || !wasRouted)
		s.PrefersStartFirst = deployed.PrefersStartFirst || becameSite
	}
	switch reason := reasonToStopFirst(&s.Spec); {
	case reason == "" && s.PrefersStartFirst:
		if !cluster.StartsFirst(&s.Spec) {
			t.explain(s, "no update order: start-first, so that an old task serves until the new one does")
		}
		StartFirst(&s.Spec)
	case !partOfSite, cluster.StartsFirst(&s.Spec), !t.updatesAllAtOnce(s):
		// Its updates interrupt no site.
	case reason == "":
		t.explain(s, "updates interrupt its site, because the old task stops first: set deploy.update_config.order to start-first")
	case s.PrefersStartFirst || updateOf(s.Spec.UpdateConfig).Order != "":
		t.explain(s, "updates interrupt its site, because %s", reason)
	default:
		t.explain(s, "updates interrupt its site, because %s. Then set deploy.update_config.order to start-first", reason)
	}
}

// StartFirst gives a spec the order start-first, unless it is a job or reasonToStopFirst finds a reason.
func StartFirst(spec *swarm.ServiceSpec) {
	if !compose.Job(spec) && reasonToStopFirst(spec) == "" {
		spec.UpdateConfig, spec.RollbackConfig = withStartFirst(spec.UpdateConfig), withStartFirst(spec.RollbackConfig)
	}
}

// backsASite reports whether a service with a host name depends on the named one, as a proxy does on its application.
func (t *translator) backsASite(name string) bool {
	return slices.ContainsFunc(t.stack.Services, func(s compose.Service) bool {
		return route.Wanted(s.Spec.Labels) && slices.ContainsFunc(s.After, func(a compose.After) bool { return a.Service == name })
	})
}

// updateOf returns a copy of the settings of an update or rollback, or the defaults for nil.
func updateOf(c *swarm.UpdateConfig) swarm.UpdateConfig {
	return *cmp.Or(c, &swarm.UpdateConfig{Parallelism: 1})
}

// withStartFirst returns settings with the order start-first, unless they have an order.
func withStartFirst(written *swarm.UpdateConfig) *swarm.UpdateConfig {
	c := updateOf(written)
	c.Order = cmp.Or(c.Order, swarm.UpdateOrderStartFirst)
	return &c
}

// taskCount returns the number of tasks that a service should have.
func (t *translator) taskCount(s *compose.Service) uint64 {
	if r := s.Spec.Mode.Replicated; r != nil {
		return *r.Replicas
	}
	nodes, _ := Eligible(&s.Spec, t.Nodes) // the managers refuse invalid constraints
	return uint64(len(nodes))
}

// updatesAllAtOnce reports whether a service has tasks, and an update replaces all of them at the same time.
func (t *translator) updatesAllAtOnce(s *compose.Service) bool {
	tasks, parallelism := t.taskCount(s), updateOf(s.Spec.UpdateConfig).Parallelism
	return tasks > 0 && (parallelism == 0 || parallelism >= tasks) // 0 means no limit
}

// reasonToStopFirst returns why a task must not run beside its successor and what would help, or "".
func reasonToStopFirst(spec *swarm.ServiceSpec) string {
	task, endpoint := &spec.TaskTemplate, cmp.Or(spec.EndpointSpec, &swarm.EndpointSpec{})
	options, dataMount := labels.Parse(spec.Labels), slices.IndexFunc(task.ContainerSpec.Mounts, mayHoldData)
	switch {
	case dataMount >= 0 && !options.ShareData:
		return "two tasks would write to " + task.ContainerSpec.Mounts[dataMount].Target +
			": mount it read-only or, if they can share it, set the label " + labels.ShareData + "=true"
	case slices.ContainsFunc(endpoint.Ports, isHostPort):
		return "only one task can have its port of the host: publish it without mode: host"
	case slices.ContainsFunc(task.Networks, func(n swarm.NetworkAttachmentConfig) bool { return n.Target == "host" }):
		return "only one task can have its ports in the host's network: use another network"
	case endpoint.Mode == swarm.ResolutionModeDNSRR && spec.Labels[labels.IP] != "":
		return "only one task can have its fixed address: remove that, or endpoint_mode: dnsrr"
	case task.Placement.MaxReplicas > 0:
		return "max_replicas_per_node may leave no room for another task: remove it"
	case options.Fence > 0:
		return "the label " + labels.Fence + " asks for one task at a time: remove it if two may run"
	case updateOf(spec.UpdateConfig).Order == swarm.UpdateOrderStopFirst:
		return "its file has the order stop-first: change that to start-first"
	}
	return ""
}

func isHostPort(p swarm.PortConfig) bool {
	return p.PublishMode == swarm.PortConfigPublishModeHost && p.PublishedPort != 0
}

// mayHoldData reports whether what a task writes to a mount can reach its successor.
func mayHoldData(m mount.Mount) bool {
	directory := m.Type == mount.TypeBind && path.Ext(m.Source) != ".sock" && !cluster.IsTimeZone(m.Source)
	return !m.ReadOnly && (directory || m.Type == mount.TypeVolume || m.Type == mount.TypeCluster)
}
