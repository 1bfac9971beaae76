package migrate

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/hosts"
)

// When Docker starts again after an undo, it replaces all its tasks, and does not know which nodes have their volumes.
// A constraint leads a single replica back to its data. A change of constraints replaces no task whose node meets them.

// needsConstraint reports whether a service has a single replica that depends on a node of the migration.
func (inv *inventory) needsConstraint(s *service) bool {
	return s.isPinned() && len(s.Replicas) == 1 && inv.node(s.Replicas[0].Node) != nil
}

// constraint returns the placement constraint for the node of the only replica. Its double spaces distinguish it from
// a constraint that a user has written.
func (s *service) constraint() string { return "node.id  ==  " + s.Replicas[0].Node }

// constrain adds the constraint to each service that needs one and whose node is selected, and removes it from the
// services on other nodes.
func (m *migration) constrain(ctx context.Context, manager *client.Client, selected func(*node) bool) error {
	return inParallel(only(m.Services, m.needsConstraint), func(s *service) error {
		return about("service", s.Spec.Name, hosts.Await(ctx, stepTime, func(ctx context.Context) error {
			return setConstraint(ctx, manager, s.ID, s.constraint(), selected(m.node(s.Replicas[0].Node)))
		}))
	})
}

// awaitConstraints waits a moment until Docker has given up the unassigned tasks that it created before their service
// had its constraint. With the update order start-first, Docker keeps such tasks; reportMoved warns if they have moved.
func (m *migration) awaitConstraints(ctx context.Context, manager *client.Client) {
	_ = hosts.Await(ctx, 10*time.Second, func(ctx context.Context) error {
		tasks, err := manager.TaskList(ctx, client.TaskListOptions{})
		for _, s := range only(m.Services, m.needsConstraint) {
			if slices.ContainsFunc(tasks.Items, func(t swarm.Task) bool {
				wanted := t.DesiredState == swarm.TaskStateRunning || t.DesiredState == swarm.TaskStateReady
				has := t.Spec.Placement != nil && slices.Contains(t.Spec.Placement.Constraints, s.constraint())
				return t.ServiceID == s.ID && t.NodeID == "" && wanted && !has
			}) {
				return errors.New("a task could start on any node")
			}
		}
		return err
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
	body, _ := json.Marshal(raw.Spec) // what was decoded from JSON can be encoded
	query := url.Values{"version": {fmt.Sprint(got.Service.Version.Index)}}
	answer, err := rawapi.Do(ctx, manager, "POST", "/services/"+id+"/update", query, bytes.NewReader(body))
	if err != nil {
		return err
	}
	return answer.Close()
}

// reportMoved names the replicas with mounts that Docker has started on another node.
func (m *migration) reportMoved(ctx context.Context, manager *client.Client) {
	tasks, _ := manager.TaskList(ctx, client.TaskListOptions{}) // without a list there are no warnings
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
