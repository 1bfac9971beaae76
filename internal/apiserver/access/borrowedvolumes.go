package access

import (
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// A borrowed volume belongs to another part of the swarm, and an admin has mounted it in a client's service. The
// functions in this file keep the client from holding it longer, or on other nodes, than the admin allows.

// refuseBorrowed returns an error if a container is that of a task with a borrowed volume. what is the refused action.
func (r containerCheck) refuseBorrowed(ctx context.Context, c *foundContainer, what string) error {
	name, err := r.borrowedBy(ctx, c)
	if name != "" {
		return errs.Deniedf("%s may not %s, because it has the volume %.255s of another part of the swarm. An admin can do this instead",
			r.id.Name, what, name)
	}
	return err
}

// borrowedBy returns a borrowed volume of a task's container, or "". For a task on another node it checks the
// volume names in the task's spec, since only that node knows the volumes themselves.
func (r containerCheck) borrowedBy(ctx context.Context, c *foundContainer) (name string, err error) {
	if !r.id.Scoped() {
		return "", nil
	}
	if c.task != nil {
		for _, m := range mountsOf(&swarm.ServiceSpec{TaskTemplate: c.task.Spec}) {
			if !namesVolume(m) {
				continue
			}
			if err := serviceCheck(r).checkTaskVolume(ctx, m, r.serviceLabels(ctx)[c.task.ServiceID]); errdefs.IsPermissionDenied(err) {
				return m.Source, nil
			} else if err != nil {
				return "", err
			}
		}
	}
	if labelsOf(&c.InspectResponse)[cluster.LabelTaskID] == "" { // on another node, or not a task
		return "", nil
	}
	for _, m := range c.Mounts {
		if m.Type != mount.TypeVolume {
			continue
		}
		v, err := r.guard.Volumes.Inspect(ctx, m.Name)
		if err != nil && !errdefs.IsNotFound(err) {
			return "", err
		}
		if _, anonymous := v.Labels[confine.AnonymousVolume]; err == nil && !anonymous && !confine.OwnsVolume(&r.id.ClientRights, &v) {
			return v.Name, nil
		}
	}
	return "", nil
}

// isTask reports whether the container is that of a task.
func (c *foundContainer) isTask() bool {
	return c.task != nil || labelsOf(&c.InspectResponse)[cluster.LabelTaskID] != ""
}

// ended reports whether the container of a task no longer runs.
func (c *foundContainer) ended() bool {
	if c.task != nil {
		return c.task.Status.State != swarm.TaskStateRunning && c.task.Status.State != swarm.TaskStateStarting
	}
	if c.State != nil && c.State.Status == container.StateCreated && c.isTask() && c.Config.StdinOnce {
		return false // a one-off command waits for its client; no other task has StdinOnce
	}
	return c.State != nil && !c.State.Running
}

// dropsConstraint reports whether a spec with mounts lacks a constraint of the old one. Its tasks could then run on
// other nodes, which have other volumes of the same names.
func dropsConstraint(old, spec *swarm.ServiceSpec) bool {
	was := cluster.ConstraintsOf(old)
	return len(mountsOf(spec)) > 0 && len(common(was, cluster.ConstraintsOf(spec))) < len(was)
}

// rollBackAsUpdate turns a client's rollback into an update to the previous spec, and reports whether it did. It does
// so if the rollback would bring back volumes of another writer, or middlewares that other stacks can use. A rollback
// would restore the stored labels, which nodes and gateways trust, whereas an update gets new ones.
func (r serviceCheck) rollBackAsUpdate(req *http.Request, s *swarm.Service, body *swarm.ServiceSpec) bool {
	author, mayChangeNode := cluster.AuthorOf(s.PreviousSpec.Labels), dropsConstraint(&s.Spec, s.PreviousSpec)
	// regainsVolume is true for a named volume that another client has written into the previous spec, if the current
	// spec lacks that access to it or the tasks could move to other nodes.
	regainsVolume := func(m mount.Mount) bool {
		if w := author.WriterOf(m.Target); !namesVolume(m) || w != nil && w.Name == r.id.Name {
			return false
		}
		return mayChangeNode || !slices.ContainsFunc(mountsOf(&s.Spec), func(x mount.Mount) bool { return includes(x, m) })
	}
	// Middlewares without the label labels.Middlewares are not private. They count only if the rollback changes them.
	sharesMiddlewares := r.id.Scoped() && s.PreviousSpec.Labels[labels.Middlewares] == "" && len(definitions(s.PreviousSpec)) > 0 &&
		!maps.Equal(definitions(&s.Spec), definitions(s.PreviousSpec))
	if !sharesMiddlewares && !slices.ContainsFunc(mountsOf(s.PreviousSpec), regainsVolume) {
		return false
	}
	query := req.URL.Query()
	query.Del("rollback")
	query.Set("registryAuthFrom", string(swarm.RegistryAuthFromPreviousSpec))
	req.URL.RawQuery, *body = query.Encode(), *cloneSpec(s.PreviousSpec)
	return true
}
