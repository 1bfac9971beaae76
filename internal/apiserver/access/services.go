package access

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
	"github.com/skep-dev/skep/internal/statustext"
)

// serviceCheck checks the writes of services.
type serviceCheck struct{ *scope }

var errOutOfSequence = errors.New("rpc error: code = Unknown desc = update out of sequence")

// write checks a request that creates or updates a service. It sets exactVersion if the check holds only for the
// version of the service that it has read.
func (r serviceCheck) write(req *http.Request, spec *swarm.ServiceSpec, exactVersion *bool) (err error) {
	ctx, id, query := req.Context(), req.PathValue("id"), req.URL.Query()
	if r.id == nil && cluster.AuthorOf(spec.Labels) == nil { // all rights, and no limited author to keep in the label
		return nil
	}
	var old swarm.Service
	version, _ := strconv.ParseUint(query.Get("version"), 10, 64) // the handler refuses other texts
	if id != "" {
		if old, err = r.service(ctx, id); err != nil {
			return err
		}
		// The update must replace the spec that is checked here. A newer version than old's could name a later spec. For
		// an older version, the leader refuses the update if the spec has changed since.
		if r.id != nil && version > old.Version.Index {
			return errOutOfSequence
		}
		// A spec that waits for a hook is shown as the current one, and abandoning it does not change the version of the
		// spec. Only the version of the whole service then shows that the checked spec is still the current one.
		*exactVersion = *exactVersion || r.id != nil && showsHook(old)
	}
	if r.id == nil {
		sentAuthor := cluster.AuthorOf(spec.Labels)
		r.extend(ctx, &old.Spec, spec)
		// The admin may have read a limited client's spec that waited for a hook and has been abandoned since. Its parts
		// would seem to be the admin's additions.
		if sentAuthor.Hooked && version != old.Version.Index && id != "" && spec.Labels[labels.Author] != sentAuthor.Label() {
			return errOutOfSequence
		}
		keepRevoked(&old, spec)
		noteHook(spec)
		return nil
	}
	if query.Get("rollback") == "previous" && old.PreviousSpec != nil && !r.rollBackAsUpdate(req, &old, spec) {
		spec = cloneSpec(old.PreviousSpec) // the swarm uses it instead of the body
		all, err := r.routedServices(ctx, spec)
		if err = cmp.Or(err, r.id.checkRestoredRoutes(&old.Spec, old.PreviousSpec, all)); err != nil {
			return err
		}
	}
	return r.check(ctx, &old, spec)
}

// showsHook reports whether the update of a service waits for a hook, or has failed at one.
func showsHook(s swarm.Service) bool {
	return statustext.ReasonOfUpdate(s.UpdateStatus).AtHook()
}

// check checks a new version of a service. current is empty for a new service.
//
// Objects that the service already refers to stay allowed. A client that changes what the tasks run becomes the author,
// and needs the rights for all of their options. A service that the client could not have created can only be scaled and
// restarted by it.
func (r serviceCheck) check(ctx context.Context, current *swarm.Service, spec *swarm.ServiceSpec) (err error) {
	old := &current.Spec
	switch {
	case cluster.IsGateway(old):
		err = r.id.Refuse(confine.Named("the gateway"))
	case old.Labels[labels.HookOf] != "":
		err = r.id.Refuse(confine.Named("a change of the job of a hook"))
	default:
		err = cmp.Or(r.id.checkLabelNames(labels.Service, spec.Labels, old.Labels),
			r.id.checkLabelNames(labels.Task, taskLabelsOf(spec), taskLabelsOf(old)))
	}
	if err != nil {
		return err
	}
	_, edited := spec.Labels[labels.Author] // the client has read the spec, instead of making it from a file
	if !edited {
		r.keepClaims(old, spec)
	}
	if spec.Labels, err = r.claim(ctx, r.id.withStackLabel(spec.Name, spec.Labels), old.Labels); err != nil {
		return err
	}
	if old.Name == "" {
		if err := r.checkName(ctx, kindService, spec.Name); err != nil {
			return err
		}
	}
	if err := cmp.Or(r.resolveNetworks(ctx, old, spec), r.checkPayloads(ctx, old, spec), r.checkShare(ctx, old, spec),
		r.checkHostPorts(ctx, old, spec)); err != nil {
		return err
	}
	if err := r.id.Refuse(confine.ServicePorts(old, spec)); err != nil {
		return err
	}
	dropFalseImageLabel(old, spec)
	if old.Name != "" && !equal(withoutPacing(old), withoutPacing(spec)) {
		// The present tasks keep running during the update, so their rights count. Publishing a port of a proxy for the
		// daemon's socket, for example, would give as much as entering the task.
		if err := r.id.Refuse(r.beyondClient(ctx, current)); err != nil {
			return explainBeyond(old.Name, err)
		}
	}
	// An update keeps the author unless it changes what the tasks run, or lets them reach the volumes of other nodes.
	if old.Name != "" && equal(programOf(old), programOf(spec)) && !dropsConstraint(old, spec) {
		spec.Labels = withLabel(spec.Labels, labels.Author, r.renewedAuthor(old))
		err = r.id.Refuse(confine.Labels(changedLabels(old.Labels, spec.Labels)))
	} else {
		err = r.becomeAuthor(ctx, old, spec, edited)
	}
	if err != nil {
		return err
	}
	keepRevoked(current, spec)
	noteHook(spec)
	all, err := r.routedServices(ctx, spec)
	if err != nil {
		return err
	}
	return cmp.Or(r.id.checkRoutes(old, spec, all), r.checkListedNames(ctx, old, spec))
}

// keepClaims adds the labels by which a service and its containers are the client's to a spec from a file that lacks them.
func (r serviceCheck) keepClaims(old, spec *swarm.ServiceSpec) {
	if own := r.id.Selected(old.Labels); own != nil && len(r.id.Labels) > 0 {
		spec.Labels = merged(own, spec.Labels)
		if was, cs := old.TaskTemplate.ContainerSpec, spec.TaskTemplate.ContainerSpec; was != nil && cs != nil {
			cs.Labels = merged(r.id.Selected(was.Labels), cs.Labels)
		}
	}
}

// routedServices returns the services that the routes of a spec are compared with, as they are after the proposal.
func (r serviceCheck) routedServices(ctx context.Context, spec *swarm.ServiceSpec) ([]swarm.Service, error) {
	if !route.Relevant(spec.Labels) {
		return nil, nil
	}
	all, err := r.allServices(ctx)
	if err != nil {
		return nil, err
	}
	all = slices.Clone(all)
	if c, unavailable := r.guard.Swarm(); unavailable == nil && slices.ContainsFunc(all, showsHook) {
		behindHooks, err := c.Services.BehindHooks(ctx)
		if err != nil {
			return nil, err
		}
		all = append(all, behindHooks...)
	}
	if r.proposal == nil {
		return all, nil
	}
	for _, p := range r.proposal.Services {
		if claimed, err := r.id.Claim(p.Spec.Labels); err == nil {
			all = append(all, swarm.Service{Spec: swarm.ServiceSpec{Annotations: swarm.Annotations{Name: p.Spec.Name, Labels: claimed}}})
		}
	}
	return all, nil
}

// taskOptions returns what only admin may give the tasks of a service, as far as managers can tell.
func (r serviceCheck) taskOptions(ctx context.Context, t *swarm.TaskSpec) confine.Options {
	found := slices.Concat(confine.Tasks(t, &r.id.ClientRights), r.secretsOf(ctx, t.ContainerSpec))
	for _, at := range t.Networks {
		if n, err := r.guard.Networks.Find(ctx, at.Target, "swarm"); err == nil && n.Driver == network.NetworkHost {
			found = append(found, confine.Named("the host's network")...)
		}
	}
	return found
}

// localVolumes returns why only admin may mount the volumes as this host has them. Each node checks its own volumes
// too, but only after an update has stopped a task.
func (r serviceCheck) localVolumes(ctx context.Context, mounts []mount.Mount) (found confine.Options) {
	for _, m := range mounts {
		if m.Type != mount.TypeVolume || m.Source == "" {
			continue
		}
		// Skip the volumes of other stacks: the error would reveal their options.
		if v, err := r.guard.Volumes.Inspect(ctx, m.Source); err == nil && (v.Labels[cluster.LabelStack] == "" || r.id.Owns(v.Labels)) {
			found = append(found, confine.Volume(&v, &r.id.ClientRights)...)
		}
	}
	return found
}

// secretsOf returns the secrets of a container that only admin may mount.
func (r serviceCheck) secretsOf(ctx context.Context, cs *swarm.ContainerSpec) (found confine.Options) {
	c, unavailable := r.guard.Swarm()
	if cs == nil || unavailable != nil {
		return nil
	}
	for _, ref := range cs.Secrets {
		if ref == nil {
			continue
		}
		if s, err := c.Secrets.Get(ctx, cmp.Or(ref.SecretID, ref.SecretName)); err == nil {
			found = append(found, confine.Secret(&s.Spec)...)
		} else if !errdefs.IsNotFound(err) {
			found = append(found, confine.Named("a secret that cannot be checked (%v)", err)...)
		}
	}
	return found
}
