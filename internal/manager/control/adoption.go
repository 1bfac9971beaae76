package control

import (
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/labels"
	"github.com/skep-dev/skep/internal/manager/store"
)

// checkAdoption refuses a service that would adopt what a limited client has prepared under the names that it uses. Nodes do
// the same for volumes.
func (d *draft) checkAdoption() {
	d.checkShareOwners()
	if d.spec.Labels[cluster.LabelStack] == "" {
		return
	}
	check := func(noun string, o swarm.Annotations) {
		if a := cluster.Squatter(o.Name, o.Labels, d.spec.Labels); a != nil {
			or := ""
			if len(a.Labels) > 0 {
				or = ", or give the service the label " + a.Labels[0] + " if it is theirs"
			}
			d.addConflict(errs.Deniedf("the %s %s was created by %s, who is limited to another part of the swarm: "+
				"remove it, or choose another name%s", noun, o.Name, a.Name, or))
		}
	}
	if _, authored := d.spec.Labels[labels.Author]; d.self != nil && !authored { // a deploy replaces the whole spec
		check("service", d.self.Spec.Annotations)
	}
	for _, at := range d.spec.TaskTemplate.Networks {
		if n, err := findNetwork(d.v, at.Target); err == nil {
			check("network", n.Spec.Annotations)
		}
	}
	for _, ref := range d.container().Secrets {
		if ref != nil && store.Secrets.Get(d.v, ref.SecretID) != nil {
			check("secret", store.Secrets.Get(d.v, ref.SecretID).Spec.Annotations)
		}
	}
	for _, ref := range d.container().Configs {
		if ref != nil && store.Configs.Get(d.v, ref.ConfigID) != nil {
			check("config", store.Configs.Get(d.v, ref.ConfigID).Spec.Annotations)
		}
	}
}

// checkShareOwners refuses a new service whose connections a service of another part of the swarm would take. The label
// skep.weight has a name, which may have been that of another service when it was checked.
func (d *draft) checkShareOwners() {
	if d.self != nil {
		return
	}
	for _, s := range d.v.Services() {
		written, _ := s.Written()
		for _, spec := range []*swarm.ServiceSpec{s.Spec, written, s.Previous} {
			if spec == nil || !cluster.Shares(spec) {
				continue
			}
			share, a := labels.Parse(spec.Labels).Weight, cluster.AuthorOf(spec.Labels)
			if share != nil && share.Of == d.spec.Name && a.Scoped() && !a.Owns(d.spec.Labels) {
				d.addConflict(errs.Deniedf("the service %s of %s would take connections of this one (%s): remove it, or choose another name",
					spec.Name, a.Name, labels.Weight))
			}
		}
	}
}
