package access

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/template"
)

// The methods in this file tell whether an existing service has more rights than the client.

// adminOnlyOptions returns the options that show that an admin has written the container of a service.
func (r serviceCheck) adminOnlyOptions(ctx context.Context, spec *swarm.ServiceSpec) (found confine.Options) {
	t := spec.TaskTemplate
	for _, m := range cmp.Or(t.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
		// A task that is still waiting would expand the template in the source with the client's new labels.
		if !template.Plain(m.Source) && r.id.Scoped() && cluster.StackOf(m.Source, r.id.Spaces(spec.Labels)...) == "" {
			found = append(found, confine.Named("the mount of %s", m.Source)...)
		}
	}
	return append(found, r.taskOptions(ctx, &t)...)
}

// beyondClient returns the options that the tasks of a service have and that the client could not give them. A spec that
// the client has written itself does not count, so that the client can mend or remove a service after it has lost a right.
func (r serviceCheck) beyondClient(ctx context.Context, s *swarm.Service) confine.Options {
	specs := []*swarm.ServiceSpec{&s.Spec}
	if u := s.UpdateStatus; u != nil && u.CompletedAt == nil && s.PreviousSpec != nil { // the previous spec may still get tasks
		specs = append(specs, s.PreviousSpec)
	}
	found := append(confine.Reserved("service", s.Spec.Name), r.olderTasks(ctx, s.ID, specs)...)
	for _, spec := range specs {
		// The spec counts if an admin or another client has written it, or if an admin has added mounts to it.
		if a := cluster.AuthorOf(spec.Labels); a == nil || a.Name != r.id.Name || len(a.Added) > 0 {
			found = slices.Concat(found, r.adminOnlyOptions(ctx, spec), r.localVolumes(ctx, mountsOf(spec)))
		}
	}
	return found
}

// olderTasks returns the options beyond the client's rights that running tasks of a service have, except for tasks of
// the specs in seen. The client can keep tasks of older specs running with a long delay between updates.
func (r serviceCheck) olderTasks(ctx context.Context, id string, seen []*swarm.ServiceSpec) (found confine.Options) {
	c, unavailable := r.guard.Swarm()
	if unavailable != nil || id == "" {
		return nil
	}
	var tasks []swarm.Task
	list, err := c.Tasks.ListJSON(ctx, filters.Filters{"service": {id: true}, "desired-state": {"running": true, "ready": true}})
	if err = cmp.Or(err, json.Unmarshal(list, &tasks)); err != nil {
		return confine.Named("a service whose tasks cannot be checked (%v)", err)
	}
	for _, t := range tasks {
		old := &swarm.ServiceSpec{TaskTemplate: t.Spec}
		same := func(x *swarm.ServiceSpec) bool {
			return reflect.DeepEqual(x.TaskTemplate.ContainerSpec, t.Spec.ContainerSpec) && reflect.DeepEqual(x.TaskTemplate.Networks, t.Spec.Networks)
		}
		if !slices.ContainsFunc(seen, same) {
			seen, found = append(slices.Clip(seen), old), slices.Concat(found, r.adminOnlyOptions(ctx, old), r.localVolumes(ctx, mountsOf(old)))
		}
	}
	return found
}

// remove returns an error if the client could not create a service again.
func (r serviceCheck) remove(ctx context.Context, s *swarm.Service) error {
	found := append(r.beyondClient(ctx, s), confine.Labels(withLabel(withLabel(s.Spec.Labels, labels.HookOf, ""), labels.OneOff, ""))...)
	if s.Spec.Labels[labels.Middlewares] == labels.MiddlewaresShared {
		found = append(found, confine.Named("a service with shared middlewares")...)
	}
	return explainBeyond(s.Spec.Name, r.id.Refuse(found))
}

// run returns an error if the tasks of a service can reach more than the client may. The client becomes the author of
// the one-off command, so that the node checks the volumes that only it knows.
func (r serviceCheck) run(ctx context.Context, id string, req *skepapi.RunRequest) error {
	s, err := r.service(ctx, id)
	if err != nil {
		return err
	}
	spec := cloneSpec(&s.Spec)
	err = cmp.Or(r.id.Refuse(confine.Reserved("service", spec.Name)), r.becomeAuthor(ctx, &s.Spec, spec, true))
	req.Author, req.Version = spec.Labels[labels.Author], s.Version.Index
	return explainBeyond(spec.Name, err)
}

// explainBeyond says that a refusal, which may be nil, concerns what a service has and not what the request asks for.
func explainBeyond(service string, refusal error) error {
	if refusal == nil {
		return nil
	}
	return fmt.Errorf("the service %s, as it is now, has more rights than this client: %w", service, refusal)
}
