package control

import (
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// nounOf maps the names of nouns to those in package labels.
var nounOf = map[string]labels.Noun{"secret": labels.Secret, "config": labels.Config}

// checkOwnLabels refuses unknown labels that start with "skep.", and the label skep.http.login while an older
// manager would ignore it. An update may keep unknown labels that the service has.
func (d *draft) checkOwnLabels() {
	var old swarm.ServiceSpec
	if d.self != nil {
		old = *d.self.Spec
	}
	if err := labels.Check(labels.Service, d.spec.Labels, old.Labels); err != nil {
		d.add(invalid("%v", err))
	}
	if err := labels.Check(labels.Task, containerLabels(d.spec), containerLabels(&old)); err != nil {
		d.add(invalid("%v", err))
	}
	d.checkDataLabels()
	checkDatabases(d)
	checkWatch(d)
}

func containerLabels(s *swarm.ServiceSpec) map[string]string {
	if s.TaskTemplate.ContainerSpec == nil {
		return nil
	}
	return s.TaskTemplate.ContainerSpec.Labels
}
