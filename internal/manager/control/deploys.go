package control

import (
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// checkWatch refuses the label skep.update.watch where no deploy of a stack would honour it.
func checkWatch(d *draft) {
	const label = labels.UpdateWatch

	watch := d.options().UpdateWatch
	switch {
	case watch <= 0 || d.rollback:
	case watch < time.Minute || watch > skepapi.RequestHistory:
		d.add(invalid("the label %s must be between 1m and 1h, or off", label))
	case !route.Meant(d.spec.Labels):
		d.add(invalid("the label %s has no effect without a host name (%s): it judges the gateway's requests", label, labels.HTTPHost))
	case d.spec.Labels[labels.Follow] != "":
		d.add(invalid("the label %s cannot be combined with %s, whose updates are not deploys", label, labels.Follow))
	case d.spec.Labels[cluster.LabelStack] == "":
		d.add(invalid("the label %s works only with 'skep stack deploy': deploy the service in a stack, or remove the label", label))
	}
}

// ShowNetwork returns a network as the Engine API does.
func ShowNetwork(n *cluster.Network) network.Summary {
	return network.Summary{Network: networkAPI(n).Network}
}

// ShowService returns a service as the Engine API does.
func ShowService(v store.View, s *cluster.Service) swarm.Service { return serviceAPI(v, s, false) }

// ShowTasks returns the tasks of a service as the Engine API does: those of its present spec, or all.
func ShowTasks(v store.View, serviceID string, present bool) (tasks []swarm.Task) {
	conflicts := findTakenPorts(v)
	for _, t := range v.TasksOf(serviceID) {
		if !present || taskMatches(v, Filters{"up-to-date": {"true": true}}, t) {
			tasks = append(tasks, showTask(v, t, conflicts))
		}
	}
	return tasks
}
