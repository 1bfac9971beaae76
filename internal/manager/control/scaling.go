package control

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// ScaleSteps returns the last changes of a service's number of replicas with the load, the oldest first.
func (a *Services) ScaleSteps(ctx context.Context, ref string) ([]cluster.ScaleStep, error) {
	return calls.Ask(ctx, a.calls, "service.scaling", refReq{ref}, a.scaling)
}

func (a *Services) scaling(_ context.Context, r refReq) ([]cluster.ScaleStep, error) {
	s, err := findService(a.store.View(), r.Ref)
	if err != nil || s.Spec.Labels[labels.Scale] == "" {
		return nil, err
	}
	return s.ScaleSteps, nil
}

// checkScale refuses targets that cannot be measured.
func (d *draft) checkScale() {
	o, r := d.options(), d.resources().Reservations
	routed := d.v.Routable(d.spec)
	const share = "is a part of the reservation, and the service has none "
	targets := 0
	for _, t := range []struct {
		label           string
		set, measurable bool
		problem         string
	}{
		{labels.ScaleCPU, o.ScaleCPU > 0, r.NanoCPUs > 0, share + "(--reserve-cpu)"},
		{labels.ScaleMemory, o.ScaleMemory > 0, r.MemoryBytes > 0, share + "(--reserve-memory)"},
		{labels.ScaleRequests, o.ScaleRequests > 0, routed, "counts the requests of the gateway, and the service has no host name (--http-host)"},
	} {
		switch {
		case !t.set:
			continue
		case o.Scale == (labels.Range{}):
			d.add(invalid("the label %s has no effect without %s (--scale)", t.label, labels.Scale))
		case !t.measurable:
			d.add(invalid("the label %s %s", t.label, t.problem))
		}
		targets++
	}
	toZero := cluster.IdleTime(o) > 0
	if o.ScaleIdle > 0 && !toZero {
		d.add(invalid("the label %s has no effect without %s=0..N (--scale)", labels.ScaleIdle, labels.Scale))
	}
	if o.Scale == (labels.Range{}) {
		return
	}
	if targets == 0 && o.Scale != (labels.Range{Highest: 1}) {
		d.add(invalid("the label %s needs a target: %s (--scale-cpu), %s (--scale-memory) or %s (--scale-requests)",
			labels.Scale, labels.ScaleCPU, labels.ScaleMemory, labels.ScaleRequests))
	}
	if d.spec.Mode.Replicated == nil {
		d.add(invalid("only a replicated service can change its number of replicas with the load (%s)", labels.Scale))
	}
	if toZero && !routed && !cluster.WakesByPort(d.spec) {
		d.add(invalid("nothing could start the service when it has no replicas (%s=0..N): it needs a host name (--http-host) or a published TCP port; "+
			"UDP, ports in host mode and the virtual IP do not start it", labels.Scale))
	}
}

// otherScalers are programs whose labels skep does not read, with the labels to use instead.
var otherScalers = []struct {
	prefix      string
	programs    []string
	replacement string
}{
	{"swarm.autoscaler", []string{"docker-swarm-autoscaler", "swarm-autoscaler"}, labels.Scale + "=MIN..MAX and " + labels.ScaleCPU},
	{"sablier.", []string{"sablier"}, labels.Scale + "=0..1 and " + labels.ScaleIdle},
}

// scaleWarnings returns what users may not expect of the labels for scaling.
func scaleWarnings(v store.View, spec *swarm.ServiceSpec) (warnings []string) {
	for _, other := range otherScalers {
		names := slices.DeleteFunc(slices.Collect(maps.Keys(spec.Labels)), func(name string) bool { return !strings.HasPrefix(name, other.prefix) })
		if len(names) > 0 && !slices.ContainsFunc(other.programs, func(p string) bool { return slot.Running(v.Services(), p) != nil }) {
			warnings = append(warnings, fmt.Sprintf("service %s: nothing in the swarm reads the label %s: use %s",
				spec.Name, slices.Min(names), other.replacement))
		}
	}
	if cluster.IdleTime(labels.Parse(spec.Labels)) == 0 {
		return warnings
	}
	var blindSpots []string
	for _, p := range portsOf(spec) {
		if !cluster.WakingPort(p) {
			blindSpots = append(blindSpots, fmt.Sprintf("port %d/%s (%s mode)", p.TargetPort, p.Protocol, p.PublishMode))
		}
	}
	if len(spec.TaskTemplate.Networks) > 0 {
		blindSpots = append(blindSpots, "its name in its networks")
	}
	if len(blindSpots) > 0 {
		warnings = append(warnings, fmt.Sprintf("service %s scales to zero: traffic to %s neither starts it nor keeps it running",
			spec.Name, strings.Join(blindSpots, " or ")))
	}
	return warnings
}
