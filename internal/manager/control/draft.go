package control

import (
	"cmp"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// draft is the spec of a service while it is checked against serviceRules.
type draft struct {
	violations
	Rules
	v    store.View
	spec *swarm.ServiceSpec
	self *cluster.Service // the service before an update; nil for a new service
	// skipConflicts leaves out conflicts with other objects of the swarm, which come and go while
	// the spec stays the same.
	skipConflicts bool
	// rollback means that the spec is the previous one of self, which a rollback restores.
	rollback bool
	// handover is ServiceOptions.Handover.
	handover bool
}

// settle validates the spec and brings it into the form in which it is stored.
func (d draft) settle() error {
	spec, self := d.spec, d.self
	check := func(spec *swarm.ServiceSpec, skipConflicts bool) violations {
		c := d
		c.spec, c.skipConflicts = spec, skipConflicts
		return c.checkRules()
	}
	if err := normalize(spec); err != nil {
		return err
	}
	spec.Labels = seal.ServiceLabels(d.v.Seals(), spec)
	found := check(spec, false)
	if len(found) > 0 {
		if err := seal.CheckEntrances(d.v, spec); err != nil {
			return err
		}
	}
	if self == nil || len(found) == 0 {
		return found.first()
	}
	current := *self.Spec
	if err := normalize(&current); err != nil {
		return err
	}
	oldViolations := check(&current, false)
	// Clients older than Docker 17.04 roll back by writing the previous spec themselves.
	if self.Previous != nil {
		previous := *self.Previous
		if err := normalize(&previous); err != nil {
			return err
		}
		oldViolations = append(oldViolations, check(&previous, true)...)
	}
	// An old denial does not excuse a changed task template, which may give a limited client further rights.
	if !store.Equal(spec.TaskTemplate, current.TaskTemplate) {
		oldViolations = slices.DeleteFunc(oldViolations, errdefs.IsPermissionDenied)
	}
	return found.beyond(oldViolations)
}

// checkRules replaces the names of networks in a normalized spec by their ids, applies serviceRules
// and returns what breaks them.
func (d *draft) checkRules() violations {
	d.resolveNetworks()
	for _, r := range serviceRules {
		r.check(d)
	}
	return d.violations
}

// addConflict adds an error that is due to other objects of the swarm.
func (d *draft) addConflict(err error) {
	if !d.skipConflicts {
		d.add(err)
	}
}

// The methods below return parts of the spec. If a part is not set, it is empty, not nil.

// options returns the labels of the service that begin with "skep.". An invalid value counts as not set: a
// rule of its own reports it.
func (d *draft) options() *labels.Options { return labels.Parse(d.spec.Labels) }

func (d *draft) container() *swarm.ContainerSpec {
	return cmp.Or(d.spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
}

func (d *draft) privileges() *swarm.Privileges {
	return cmp.Or(d.container().Privileges, &swarm.Privileges{})
}

func (d *draft) health() *container.HealthConfig {
	return cmp.Or(d.container().Healthcheck, &container.HealthConfig{})
}

func (d *draft) placement() *swarm.Placement {
	return cmp.Or(d.spec.TaskTemplate.Placement, &swarm.Placement{})
}

func (d *draft) resources() swarm.ResourceRequirements {
	r := *cmp.Or(d.spec.TaskTemplate.Resources, &swarm.ResourceRequirements{})
	r.Limits, r.Reservations = cmp.Or(r.Limits, &swarm.Limit{}), cmp.Or(r.Reservations, &swarm.Resources{})
	return r
}

// updates returns the settings of updates and rollbacks that are set.
func (d *draft) updates() (all []*swarm.UpdateConfig) {
	for _, u := range []*swarm.UpdateConfig{d.spec.UpdateConfig, d.spec.RollbackConfig} {
		if u != nil {
			all = append(all, u)
		}
	}
	return all
}

// unsupported returns the options in the spec that Docker has and skep does not, by the names
// that users know.
func (d *draft) unsupported() (options []string) {
	add := func(option string, used bool) {
		if used {
			options = append(options, option)
		}
	}
	t, c := &d.spec.TaskTemplate, d.container()
	add("the runtime plugin", t.Runtime == swarm.RuntimePlugin || t.PluginSpec != nil)
	add("isolation other than default (--isolation)", c.Isolation != "" && c.Isolation != container.IsolationDefault)
	add("a credential spec (--credential-spec)", d.privileges().CredentialSpec != nil)
	for _, m := range c.Mounts {
		add("a mount of type "+string(m.Type)+" (--mount)", m.Type == mount.TypeNamedPipe)
	}
	for _, ref := range c.Configs {
		add("a config for the runtime", ref != nil && ref.Runtime != nil)
	}
	return options
}
