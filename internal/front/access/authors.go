package access

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/labels"
)

// The functions in this file write the label skep.author of a service.

// anyAdmin is the author of a service to which an admin has given privileges, if it still has mounts of limited clients. No
// grant can have this name.
const anyAdmin = "an admin"

// extend records what a client with all rights adds to the spec of a limited one. The rest still runs with that client's
// rights, because a node may be refusing it. Only new privileges other than mounts make the admin the author.
func (r serviceCheck) extend(ctx context.Context, old, spec *swarm.ServiceSpec) {
	a, rest := cluster.AuthorOf(spec.Labels), cloneSpec(spec)
	targets := slices.Clone(a.Added)
	a.Added = nil
	if cs := rest.TaskTemplate.ContainerSpec; cs != nil {
		cs.Mounts = slices.DeleteFunc(cs.Mounts, func(m mount.Mount) bool {
			same := func(x mount.Mount) bool { return sameMount(x, m) }
			added := slices.Contains(targets, m.Target) || !slices.ContainsFunc(mountsOf(old), same)
			if added {
				a.Added = append(a.Added, m.Target)
			}
			if added && m.Source != "" && !slices.Contains(a.Volumes, m.Source) {
				a.Volumes = append(a.Volumes, m.Source)
			}
			return added
		})
	}
	slices.Sort(a.Added)
	kept := earlierAuthors(old, rest, &cluster.Author{Name: anyAdmin})
	a.Earlier = slices.DeleteFunc(slices.Clone(kept), func(e cluster.MountAuthor) bool { return e.Name == a.Name })
	a.Log = a.Log || !equal(old.TaskTemplate.LogDriver, spec.TaskTemplate.LogDriver)
	if !equal(old, spec) { // otherwise the previous spec stays
		a.Revoked = len(common(referencesOf(old), referencesOf(spec))) < len(referencesOf(old))
	}
	as := serviceCheck{r.guard.Begin(&Identity{a.Name, a.ClientRights}, r.pattern).scope}
	spec.Labels[labels.Author] = a.Label()
	if as.id == nil || as.id.Refuse(as.taskOptions(ctx, &rest.TaskTemplate).Without(as.taskOptions(ctx, &old.TaskTemplate))) != nil {
		spec.Labels[labels.Author] = cluster.AuthorAdmin
		if len(kept) > 0 {
			spec.Labels[labels.Author] = (&cluster.Author{Name: anyAdmin, ClientRights: cluster.ClientRights{Role: admin}, Earlier: kept}).Label()
		}
	}
}

// referencesOf returns the volumes, paths, networks, secrets and configs of a service.
func referencesOf(spec *swarm.ServiceSpec) []string {
	secrets, configs := payloadsOf(spec)
	all := append(secrets, configs...)
	for _, m := range mountsOf(spec) {
		all = append(all, fmt.Sprint(m.Source, m.ReadOnly, cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Subpath))
	}
	for _, at := range spec.TaskTemplate.Networks {
		all = append(all, at.Target)
	}
	return all
}

func driverOf(m mount.Mount) *mount.Driver {
	return cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).DriverConfig
}

// renewedAuthor returns the label skep.author for an update that leaves the program alone. If the client is the author and has
// got more paths or devices since, the nodes learn of them, so that a rejected task starts after an update with --force.
func (r serviceCheck) renewedAuthor(old *swarm.ServiceSpec) string {
	a := cluster.AuthorOf(old.Labels)
	if a == nil {
		return old.Labels[labels.Author]
	}
	a.Revoked = false // this changes the spec, so the one with the revoked object is dropped
	widen(a, r.id)
	for i := range a.Earlier {
		widen(&a.Earlier[i].Author, r.id)
	}
	return a.Label()
}

// becomeAuthor checks what the tasks of a service run, and records the client's rights for the nodes. If the client has
// edited the spec, the mounts that it has kept stay those of their authors.
func (r serviceCheck) becomeAuthor(ctx context.Context, old, spec *swarm.ServiceSpec, edited bool) (err error) {
	a, before, t := r.id.author(), cluster.AuthorOf(old.Labels), &spec.TaskTemplate
	found := slices.Concat(confine.Labels(spec.Labels), r.taskOptions(ctx, t), r.localVolumes(ctx, mountsOf(spec)))
	if t.LogDriver != nil {
		a.Log = equal(old.TaskTemplate.LogDriver, t.LogDriver) && (!before.Limited() || before.Log)
		if !a.Log {
			found = append(found, confine.Log(t.LogDriver.Options, &r.id.ClientRights)...)
		}
	}
	if err := r.id.Refuse(found); err != nil {
		return err
	}
	if cs := t.ContainerSpec; cs != nil && r.id.Scoped() {
		own := r.id.Selected(spec.Labels)
		was := cmp.Or(old.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Labels
		added := maps.Clone(cs.Labels) // the others may name a former owner
		maps.DeleteFunc(added, func(key, value string) bool { return was[key] == value && value != "" })
		claimed, err := r.claim(ctx, merged(own, added), old.Labels)
		if err != nil {
			return err
		}
		if old.Name == "" { // a new label would replace the tasks of a service
			cs.Labels = claimed
		}
		if err := r.claimVolumes(ctx, cs.Mounts, spec.Labels, mountsOf(old)); err != nil {
			return err
		}
		if a.Volumes, err = r.checkTaskVolumes(ctx, old, spec); err != nil {
			return err
		}
	}
	if edited {
		a.Earlier = earlierAuthors(old, spec, a)
	}
	spec.Labels = withLabel(spec.Labels, labels.Author, a.Label())
	return nil
}

// sameMount reports whether two mounts have the same data. Clients sort the mounts, and drop fields that they do not know.
func sameMount(a, b mount.Mount) bool {
	return a.Type == b.Type && a.Source == b.Source && equal(driverOf(a), driverOf(b))
}

// earlierAuthors returns the clients other than the new author that wrote mounts which a spec has kept.
func earlierAuthors(old, spec *swarm.ServiceSpec, author *cluster.Author) (all []cluster.MountAuthor) {
	before := confine.Origin{Author: cluster.AuthorOf(old.Labels)}
	for _, m := range mountsOf(spec) {
		i := slices.IndexFunc(mountsOf(old), func(x mount.Mount) bool { return sameMount(x, m) })
		if i < 0 || m.Source == "" || before.Author == nil {
			continue
		}
		origins := before.OfMount(mountsOf(old)[i].Target)
		if len(origins) == 0 {
			continue
		}
		first := origins[0].Author
		if first.Name == anyAdmin || first.Name == author.Name && first == before.Author {
			continue
		}
		at := slices.IndexFunc(all, func(e cluster.MountAuthor) bool { return e.Name == first.Name })
		if at < 0 {
			e := cluster.Author{Name: first.Name, ClientRights: first.ClientRights, Volumes: first.Volumes}
			if e.Name == author.Name {
				e.ClientRights = author.ClientRights
			}
			at, all = len(all), append(all, cluster.MountAuthor{Author: e})
		}
		all[at].Targets = append(all[at].Targets, m.Target)
	}
	return all
}

// widen gives an author the paths, devices and role that its client has got since.
func widen(a *cluster.Author, id *Identity) {
	if a.Name != id.Name {
		return
	}
	if len(common(a.HostPaths, id.HostPaths)) == len(a.HostPaths) && len(common(a.Devices, id.Devices)) == len(a.Devices) {
		a.HostPaths, a.Devices = id.HostPaths, id.Devices
	}
	if id.Role == admin {
		a.Role = admin
	}
}
