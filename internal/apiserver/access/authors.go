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
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// The functions in this file write the label skep.author of a service.

// extend updates the author of spec when a client with all rights edits the spec of a limited one, and records the
// mounts that the admin adds. The rest of the spec still runs with the limited client's rights, because a node may be
// refusing it, and an admin's edit must not make it run. Only new privileges other than mounts make the admin the
// author.
func (r serviceCheck) extend(ctx context.Context, old, spec *swarm.ServiceSpec) {
	author, withoutAdded := cluster.AuthorOf(spec.Labels), cloneSpec(spec)
	addedBefore := slices.Clone(author.Added)
	author.Added = nil
	if cs := withoutAdded.TaskTemplate.ContainerSpec; cs != nil {
		cs.Mounts = slices.DeleteFunc(cs.Mounts, func(m mount.Mount) bool {
			same := func(x mount.Mount) bool { return sameMount(x, m) }
			added := slices.Contains(addedBefore, m.Target) || !slices.ContainsFunc(mountsOf(old), same)
			if added {
				author.Added = append(author.Added, m.Target)
			}
			if added && m.Source != "" && !slices.Contains(author.Volumes, m.Source) {
				author.Volumes = append(author.Volumes, m.Source)
			}
			return added
		})
	}
	slices.Sort(author.Added)
	writers := earlierWriters(old, withoutAdded)
	author.Earlier = otherThan(author, writers)
	// Log records that the admin has set the log options, and Revoked that the admin has removed a reference.
	author.Log = author.Log || !equal(old.TaskTemplate.LogDriver, spec.TaskTemplate.LogDriver)
	if !equal(old, spec) { // an unchanged spec does not replace the previous one, so Revoked still applies
		author.Revoked = len(common(referencesOf(old), referencesOf(spec))) < len(referencesOf(old))
	}
	asAuthor := serviceCheck{r.guard.Begin(&Identity{Name: author.Name, ClientRights: author.ClientRights}, r.pattern).scope}
	spec.Labels[labels.Author] = author.Label()
	// The admin becomes the author if the former one has all rights, or could not have set the new options itself.
	if asAuthor.id == nil ||
		asAuthor.id.Refuse(asAuthor.taskOptions(ctx, &withoutAdded.TaskTemplate).Without(asAuthor.taskOptions(ctx, &old.TaskTemplate))) != nil {
		spec.Labels[labels.Author] = cluster.AuthorAdmin
		// The plain value AuthorAdmin has no place for earlier writers, so they need a full record.
		if len(writers) > 0 {
			spec.Labels[labels.Author] = (&cluster.Author{Name: cluster.AnyAdmin, ClientRights: cluster.ClientRights{Role: admin}, Earlier: writers}).Label()
		}
	}
}

// referencesOf returns the volumes, paths, networks, secrets and configs of a service, and its label labels.Weight, by
// which it takes a share of another service's connections. The strings are only for comparing two specs.
func referencesOf(spec *swarm.ServiceSpec) []string {
	secrets, configs := payloadsOf(spec)
	all := append(secrets, configs...)
	for _, m := range mountsOf(spec) {
		all = append(all, fmt.Sprint(m.Source, m.ReadOnly, cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Subpath))
	}
	for _, at := range spec.TaskTemplate.Networks {
		all = append(all, at.Target)
	}
	if share := spec.Labels[labels.Weight]; share != "" {
		all = append(all, labels.Weight+"="+share)
	}
	return all
}

func driverOf(m mount.Mount) *mount.Driver {
	return cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).DriverConfig
}

// renewedAuthor returns the label skep.author for an update that does not change the program (see programOf). If the
// client is the author and has got more paths or devices since, the label gets them too, so that a task that a node has
// rejected starts after an update with --force.
func (r serviceCheck) renewedAuthor(old *swarm.ServiceSpec) string {
	a := cluster.AuthorOf(old.Labels)
	if a == nil {
		return old.Labels[labels.Author]
	}
	a.Revoked = false // this update replaces the previous spec, which had the revoked object
	widen(a, r.id)
	for i := range a.Earlier {
		widen(&a.Earlier[i].Author, r.id)
	}
	return a.Label()
}

// becomeAuthor checks what the tasks of a service run, and records the client's rights for the nodes. edited means that
// the client has read the spec and changed it, instead of making it from a file: the parts that it has kept then stay
// those of their writers.
func (r serviceCheck) becomeAuthor(ctx context.Context, old, spec *swarm.ServiceSpec, edited bool) (err error) {
	a, oldAuthor, t := r.id.author(spec.Labels), cluster.AuthorOf(old.Labels), &spec.TaskTemplate
	adminOnly := slices.Concat(confine.Labels(spec.Labels), r.taskOptions(ctx, t), r.localVolumes(ctx, mountsOf(spec)))
	if t.LogDriver != nil {
		// Log options are not checked if they are unchanged and an admin has set them, as the author or in a later edit.
		a.Log = equal(old.TaskTemplate.LogDriver, t.LogDriver) && (!oldAuthor.Limited() || oldAuthor.Log)
		if !a.Log {
			adminOnly = append(adminOnly, confine.Log(t.LogDriver.Options, &r.id.ClientRights)...)
		}
	}
	if err := r.id.Refuse(adminOnly); err != nil {
		return err
	}
	if cs := t.ContainerSpec; cs != nil && r.id.Scoped() {
		own := r.id.Selected(spec.Labels)
		oldLabels := cmp.Or(old.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Labels
		added := maps.Clone(cs.Labels) // only new labels are checked: unchanged ones may name a former owner
		maps.DeleteFunc(added, func(key, value string) bool { return oldLabels[key] == value && value != "" })
		claimed, err := r.claim(ctx, merged(own, added), old.Labels)
		if err != nil {
			return err
		}
		if old.Name == "" { // only for a new service: a new label would replace the tasks of an existing one
			cs.Labels = claimed
		}
		if err := r.claimVolumes(ctx, cs.Mounts, spec.Labels, mountsOf(old)); err != nil {
			return err
		}
		if a.Volumes, err = r.checkTaskVolumes(ctx, old, spec); err != nil {
			return err
		}
		if len(a.Volumes) > 0 && dropsConstraint(old, spec) {
			return errs.Deniedf("%s may not remove a constraint of a service with the volume %.255s, which is not its own: other nodes "+
				"have other volumes of that name. An admin can do this instead", r.id.Name, a.Volumes[0])
		}
	}
	if edited {
		a.Earlier = otherThan(a, earlierWriters(old, spec))
	}
	spec.Labels = withLabel(spec.Labels, labels.Author, a.Label())
	return nil
}

// sameMount reports whether two mounts have the same data. Clients sort the mounts, and drop fields that they do not know.
func sameMount(a, b mount.Mount) bool {
	return a.Type == b.Type && a.Source == b.Source && equal(driverOf(a), driverOf(b))
}

// writerOf returns the client that wrote a mount which the spec old has too, perhaps at another target. It returns nil
// if that client had all rights, or if the mount is new.
func writerOf(old *swarm.ServiceSpec, m mount.Mount) (writer *cluster.Author) {
	a := cluster.AuthorOf(old.Labels)
	for _, x := range mountsOf(old) {
		if !sameMount(x, m) {
			continue
		}
		if x.Target == m.Target {
			return a.WriterOf(x.Target)
		}
		writer = cmp.Or(writer, a.WriterOf(x.Target))
	}
	return writer
}

// earlierWriters returns the limited clients that wrote the parts which a spec has kept.
func earlierWriters(old, spec *swarm.ServiceSpec) (all []cluster.Writer) {
	add := func(part string, a *cluster.Author) {
		if a == nil {
			return
		}
		i := slices.IndexFunc(all, func(w cluster.Writer) bool { return w.Name == a.Name })
		if i < 0 {
			i, all = len(all), append(all, cluster.Writer{Author: cluster.Author{Name: a.Name, ClientRights: a.ClientRights, Volumes: a.Volumes}})
		}
		all[i].Parts = append(all[i].Parts, part)
	}
	for _, m := range mountsOf(spec) {
		if m.Source != "" {
			add(m.Target, writerOf(old, m))
		}
	}
	// The label labels.Weight counts as kept while it takes connections of the same service.
	oldWeight, newWeight := labels.Parse(old.Labels).Weight, labels.Parse(spec.Labels).Weight
	if oldWeight != nil && newWeight != nil && oldWeight.Of == newWeight.Of {
		add(labels.Weight, cluster.AuthorOf(old.Labels).WriterOf(labels.Weight))
	}
	return all
}

// otherThan returns the writers except a. The rights of the author are checked anyway.
func otherThan(a *cluster.Author, all []cluster.Writer) []cluster.Writer {
	return slices.DeleteFunc(slices.Clone(all), func(w cluster.Writer) bool { return w.Name == a.Name })
}

// keepRevoked copies cluster.Author.Revoked to a new spec while the update that has set the flag is not complete. That
// update may be waiting for a hook, and then a rollback still leads to the spec that has the revoked reference.
func keepRevoked(old *swarm.Service, spec *swarm.ServiceSpec) {
	oldAuthor, a := cluster.AuthorOf(old.Spec.Labels), cluster.AuthorOf(spec.Labels)
	if u := old.UpdateStatus; oldAuthor != nil && oldAuthor.Revoked && a != nil && u != nil && u.CompletedAt == nil {
		a.Revoked = true
		spec.Labels[labels.Author] = a.Label()
	}
}

// noteHook records in the author of a spec whether the spec has a hook before updates; see cluster.Author.Hooked.
func noteHook(spec *swarm.ServiceSpec) {
	if a, hooked := cluster.AuthorOf(spec.Labels), spec.Labels[labels.HookPre] != ""; a != nil && a.Hooked != hooked {
		a.Hooked = hooked
		spec.Labels[labels.Author] = a.Label()
	}
}

// widen gives an author the paths, devices and role that its client has got since. Paths and devices change only if the
// client still has all that the author had. It does nothing if id is another client.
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
