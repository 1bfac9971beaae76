package control

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

type runCommand struct {
	Ref     string
	Request skepapi.RunRequest
	// Author and Version are those of Request, whose JSON lacks them.
	Author  string
	Version uint64
}

// Run creates the job of a one-off command, with the spec of a service that was written last.
func (a *Services) Run(ctx context.Context, ref string, req skepapi.RunRequest) (skepapi.RunResponse, error) {
	return calls.Ask(ctx, a.calls, "service.run", runCommand{ref, req, req.Author, req.Version}, a.run)
}

func (a *Services) run(ctx context.Context, r runCommand) (resp skepapi.RunResponse, err error) {
	v := a.store.View()
	s, err := findService(v, r.Ref)
	switch {
	case err != nil:
		return resp, err
	case s.Options().HookOf != "" || cluster.IsGateway(s.Spec):
		return resp, invalid("service %s is managed by skep, and runs no one-off commands", s.Spec.Name)
	case r.Version != 0 && r.Version != s.Version:
		return resp, errs.Conflictf("service %s has just changed, and the command did not run: try again", s.Spec.Name)
	}
	written, auth := s.Written()
	spec, err := withCommand(written, r.Request)
	if err != nil {
		return resp, err
	}
	if err := (draft{Rules: a.Rules, v: v, spec: spec, self: s}).settle(); err != nil {
		return resp, err
	}
	resp.Skipped = selectData(v, s, spec, r.Request.Volumes)
	if r.Author != "" {
		spec.Labels[labels.Author] = r.Author
	}
	job := oneOffJob(s.ID, spec, r.Request.Detach)
	job.RegistryAuth, resp.ID, resp.Name = auth, job.ID, job.Spec.Name
	if err := a.calls.Propose(ctx, store.Services.Create(job)); err != nil {
		return resp, err
	}
	a.log.Info("one-off command created", "service", job.ID, "name", job.Spec.Name)
	return resp, nil
}

// withCommand returns a deep copy of a spec with the settings of a request.
func withCommand(service *swarm.ServiceSpec, r skepapi.RunRequest) (*swarm.ServiceSpec, error) {
	spec := new(swarm.ServiceSpec)
	raw, err := json.Marshal(service)
	if err = cmp.Or(err, json.Unmarshal(raw, spec)); err != nil {
		return nil, err
	}
	spec.Labels = maps.Collect(maps.All(spec.Labels)) // not nil
	c := spec.TaskTemplate.ContainerSpec
	if len(r.Entrypoint) > 0 {
		c.Command, c.Args = r.Entrypoint, nil
	}
	if len(r.Args) > 0 {
		c.Args = r.Args
	}
	name := func(variable string) string { return strings.SplitN(variable, "=", 2)[0] }
	replaced := map[string]bool{}
	for _, variable := range r.Env {
		replaced[name(variable)] = true
	}
	c.Env = append(slices.DeleteFunc(c.Env, func(variable string) bool { return replaced[name(variable)] }), r.Env...)
	c.User, c.Dir, c.TTY, c.OpenStdin = cmp.Or(r.User, c.User), cmp.Or(r.Dir, c.Dir), r.TTY, r.Stdin
	return spec, nil
}

// selectData gives spec the data of the service's first replica if wanted is set. Otherwise it removes the mounts of
// the data that a second process could corrupt, and returns their paths.
func selectData(v store.View, s *cluster.Service, spec *swarm.ServiceSpec, wanted bool) (skipped []string) {
	t, c := &spec.TaskTemplate, spec.TaskTemplate.ContainerSpec
	uses := slot.FirstUses(v, &cluster.Service{ID: s.ID, Spec: spec, JobIteration: s.JobIteration})
	for i, m := range c.Mounts {
		if m.Type == mount.TypeVolume && spec.Mode.Global == nil && spec.Mode.GlobalJob == nil { // the job has another name and slot
			c.Mounts[i].Source = cmp.Or(cluster.VolumeName(m.Source, s, &cluster.Task{Slot: 1, Iteration: s.JobIteration}, nil), m.Source)
		}
	}
	for _, u := range uses {
		isUse := func(m mount.Mount) bool {
			return path.Clean(m.Target) == u.Target || m.Type == mount.TypeVolume && m.Source == u.Name
		}
		wanted := wanted || isShared(spec, u)
		switch i := slices.IndexFunc(c.Mounts, isUse); {
		case !u.Keep && (!u.Own || !u.Writes || slot.KeepsNothing(s)), u.Copy && (wanted || !u.Own):
		case !wanted:
			c.Mounts, skipped = slices.DeleteFunc(c.Mounts, isUse), append(skipped, u.Target)
		case u.Volume.Directory() != "":
			t.Placement = cmp.Or(t.Placement, &swarm.Placement{})
			t.Placement.Constraints = append(t.Placement.Constraints, "node.id=="+slot.Home(v, u.Volume))
		case i < 0: // a VOLUME of the image
			c.Mounts = append(c.Mounts, mount.Mount{Type: mount.TypeVolume, Source: u.Name, Target: u.Target})
		default:
			c.Mounts[i].Source = u.Name
		}
	}
	return skipped
}

// isShared reports whether a second process can use a volume: the service says so, or has a link to a SQLite file in it.
func isShared(spec *swarm.ServiceSpec, u slot.Use) bool {
	options := labels.Parse(spec.Labels)
	isLinked := slices.ContainsFunc(options.Link, func(l labels.FileLink) bool { return cluster.Within(l.Target, u.Target) })

	return isLinked || options.ShareData && u.Volume.Database() == ""
}

// oneOffJob returns the job that runs the command in a spec once.
func oneOffJob(serviceID string, spec *swarm.ServiceSpec, detached bool) *cluster.Service {
	// A hostname is a name in the task's networks, and a proxy that watches containers routes by their labels.
	c := spec.TaskTemplate.ContainerSpec
	c.Hostname = ""
	maps.DeleteFunc(c.Labels, func(key, _ string) bool { return strings.HasPrefix(key, "traefik.") })
	job := &cluster.Service{
		ID: ident.New(), Spec: slot.CommandSpec(serviceID, spec, c.Args),
		HookOf: &cluster.HookJob{Service: serviceID, Timeout: cluster.OneOffTimeout},
	}
	job.Run(time.Now())
	job.Spec.Name = fmt.Sprintf("%.50s-run-%.8s", spec.Name, job.ID) // at most maxNameLen
	if job.Spec.Labels[labels.OneOff] = labels.OneOffDetached; !detached {
		job.Spec.Labels[labels.OneOff], job.HookOf.Renewed = labels.OneOffAttached, job.JobStarted
	}
	return job
}

// awaitsClient reports whether a task is a one-off command whose client needs the id of the container to start it.
func awaitsClient(v store.View, t *cluster.Task) bool {
	s := v.Service(t.ServiceID)
	return t.Status.State == cluster.StateStarting && s != nil && s.Options().OneOff == labels.OneOffAttached
}

// Renew lets an attached one-off command run for another cluster.OneOffLease.
func (a *Services) Renew(ctx context.Context, ref string) error {
	_, err := calls.Ask(ctx, a.calls, "service.renew", refReq{ref}, a.renew)
	return err
}

func (a *Services) renew(ctx context.Context, r refReq) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		s, err := findService(v, r.Ref)
		if err != nil {
			return nil, err
		}
		if !s.OneOff() || s.HookOf.Renewed.IsZero() {
			return nil, invalid("service %s is not an attached one-off command", s.Spec.Name)
		}
		job, of := *s, *s.HookOf
		of.Renewed, job.HookOf = time.Now().UTC(), &of
		return []store.Change{store.Services.Update(&job)}, nil
	})
}
