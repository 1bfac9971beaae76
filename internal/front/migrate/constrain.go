package migrate

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/front/rawapi"
)

// A Docker that starts replaces all its tasks, and does not know where volumes are. A constraint leads a single replica
// back to its data. Docker replaces no task for a change of constraints that its node meets.

// constrain gives the single replicas of the nodes that on selects a constraint, and takes it from the others.
func (m *migration) constrain(ctx context.Context, manager *client.Client, on func(*node) bool) error {
	if len(m.Nodes)+len(m.down) == 1 {
		return nil
	}
	return inParallel(m.Services, func(s *service) error {
		if !s.isPinned() || len(s.Replicas) != 1 || m.node(s.Replicas[0].Node) == nil {
			return nil
		}
		n := m.node(s.Replicas[0].Node)
		return about("service", s.Spec.Name, await(ctx, stepTime, func(ctx context.Context) error {
			return setConstraint(ctx, manager, s.ID, "node.id  ==  "+n.ID, on(n)) // the spaces tell it from a user's
		}))
	})
}

// setConstraint adds or removes a constraint. It keeps the JSON of the spec, since any other change would replace tasks.
func setConstraint(ctx context.Context, manager *client.Client, id, constraint string, wanted bool) error {
	got, err := manager.ServiceInspect(ctx, id, client.ServiceInspectOptions{})
	if errdefs.IsNotFound(err) {
		return nil
	}
	var constraints []string
	if p := got.Service.Spec.TaskTemplate.Placement; p != nil {
		constraints = p.Constraints
	}
	if err != nil || slices.Contains(constraints, constraint) == wanted {
		return err
	}
	if constraints = only(constraints, func(c string) bool { return c != constraint }); wanted {
		constraints = append(constraints, constraint)
	}
	var raw struct{ Spec map[string]any }
	decoder := json.NewDecoder(bytes.NewReader(got.Raw))
	decoder.UseNumber()
	if err := decoder.Decode(&raw); err != nil {
		return err
	}
	object := raw.Spec
	for _, key := range []string{"TaskTemplate", "Placement"} {
		inner, _ := object[key].(map[string]any)
		if inner == nil {
			inner = map[string]any{}
		}
		object[key], object = inner, inner
	}
	object["Constraints"] = constraints
	body, _ := json.Marshal(raw.Spec) // it was decoded
	query := url.Values{"version": {fmt.Sprint(got.Service.Version.Index)}}
	answer, err := rawapi.Do(ctx, manager, "POST", "/services/"+id+"/update", query, bytes.NewReader(body))
	if err != nil {
		return err
	}
	return answer.Close()
}

// reportMoved names the replicas with mounts that Docker has started on another node.
func (m *migration) reportMoved(ctx context.Context, manager *client.Client) {
	tasks, _ := manager.TaskList(ctx, client.TaskListOptions{}) // the wait has reported a failure
	for _, s := range only(m.Services, func(s *service) bool { return s.isPinned() && len(s.container().Mounts) > 0 }) {
		for _, p := range s.Replicas {
			moved := func(t swarm.Task) bool {
				return t.ServiceID == s.ID && t.Slot == p.Slot && t.DesiredState == swarm.TaskStateRunning && t.NodeID != "" && t.NodeID != p.Node
			}
			if n := m.node(p.Node); n != nil && slices.ContainsFunc(tasks.Items, moved) {
				m.say("WARNING: Docker has started %s.%d on another node than %s, which has its data.", s.Spec.Name, p.Slot, n.Name)
			}
		}
	}
}
