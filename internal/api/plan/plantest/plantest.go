// Package plantest has a swarm that carries out plans at once, for tests.
package plantest

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Swarm is the part of a swarm that the plans of one stack see.
type Swarm struct {
	plan.State
	ids int
}

// New returns an empty swarm.
func New() *Swarm {
	s := &Swarm{}
	s.Now = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)
	s.NetworkNames = map[string]string{}
	s.Tasks = map[string][]swarm.Task{}
	s.RoutesAfter = s.routesAfter
	return s
}

// routesAfter implements plan.State.RoutesAfter for a gateway with the default settings.
func (s *Swarm) routesAfter(writes map[string]*swarm.ServiceSpec) map[string]*route.Service {
	specs := map[string]*swarm.ServiceSpec{}
	for _, spec := range s.Specs() {
		specs[spec.Name] = spec
	}
	maps.Copy(specs, writes)

	settings := route.Defaults()
	var sources []route.Source
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		if spec := specs[name]; spec != nil {
			settings.Services = append(settings.Services, name)
			config := route.Parse(name, spec.Labels)
			sources = append(sources, route.Source{ID: name, Config: config, Port: cluster.DefaultHTTPPort(spec)})
		}
	}

	return route.Compile(settings, sources)
}

func (s *Swarm) id() string {
	s.ids++
	return fmt.Sprint("id", s.ids)
}

// Plan plans a deploy by hand. The names of its secrets and configs become those of their versions.
func (s *Swarm) Plan(want *compose.Stack, prune bool) *plan.Plan {
	return s.PlanContent(revision.Content{Stack: want}, prune)
}

// PlanContent is Plan for a content.
func (s *Swarm) PlanContent(c revision.Content, prune bool) *plan.Plan {
	c.Stack = revision.WithVersionNames(c.Stack, &s.State.State)
	return plan.New(plan.Order{Content: &c, Cause: cluster.ByHand, OrderOptions: cluster.OrderOptions{Prune: prune}}, &s.State)
}

// Apply carries out a plan in the leader's order, and returns its revision, which serves.
func (s *Swarm) Apply(t testing.TB, p *plan.Plan) *cluster.Revision {
	t.Helper()
	r := s.Begin(t, p)
	for _, step := range p.Pending(false) {
		s.Do(t, step)
	}

	rest := s.Resume(p)
	for _, step := range slices.Concat(rest.Pending(true), rest.Cleanup(r.Began())) {
		s.Do(t, step)
	}

	s.Now = s.Now.Add(time.Minute)
	r.Enter(cluster.Served, s.Now)
	return r
}

// Begin writes the networks, secrets and configs of a plan, and adds its revision, which is then the live one.
func (s *Swarm) Begin(t testing.TB, p *plan.Plan) *cluster.Revision {
	t.Helper()
	for _, step := range p.Steps {
		if step.Kind != skepapi.KindService && step.Verb == skepapi.Create {
			s.Do(t, step)
		}
	}

	r := &cluster.Revision{
		Stack: p.Stack.Name, Number: len(s.History) + 1, Cause: p.Cause, BackTo: p.BackTo, Older: p.Older, Applied: true,
		Writes: p.ServiceWrites(), Migrates: p.Migrates(), ConfigID: s.store(t, p.Content),
	}
	s.Now = s.Now.Add(time.Second)
	r.Enter(cluster.Starting, s.Now)
	s.History = append(s.History, r)
	s.LiveID = r.ConfigID
	return r
}

// store adds a content unless the swarm has it, and returns its id.
func (s *Swarm) store(t testing.TB, c *revision.Content) string {
	if c.ID != "" {
		return c.ID
	}
	if live := s.Live(); live.Stack != nil && revision.EqualStacks(live.Stack, c.Stack) {
		return live.ID
	}

	added := stored(t, *c)
	added.ID, added.Number = s.id(), len(s.History)+1
	s.Contents = append(s.Contents, added)
	s.Contents = s.Contents[max(0, len(s.Contents)-cluster.MaxContents):]
	return added.ID
}

// Resume returns what is left of the plan of the live revision, as a new leader would find it.
func (s *Swarm) Resume(first *plan.Plan) *plan.Plan {
	o := first.Order
	o.Planned, o.Writes = true, s.History.Live().Writes
	return plan.New(o, &s.State)
}

// Do carries out a step as a swarm would: it fills in defaults, and refuses to remove objects that are in use.
func (s *Swarm) Do(t testing.TB, step plan.Step) {
	t.Helper()
	if step.Verb == skepapi.Remove {
		s.remove(t, step)
		return
	}

	switch step.Kind {
	case skepapi.KindNetwork:
		n := network.Network{
			ID: s.id(), Name: step.Name, Scope: "swarm", Driver: "overlay", Labels: step.Network.Labels,
			Internal: step.Network.Internal, Attachable: step.Network.Attachable,
		}
		s.Networks = append(s.Networks, network.Summary{Network: n})
		s.NetworkNames[n.ID] = n.Name
	case skepapi.KindSecret:
		s.Secrets = append(s.Secrets, s.payload(step.Payload))
	case skepapi.KindConfig:
		s.Configs = append(s.Configs, s.payload(step.Payload))
	case skepapi.KindService:
		s.writeService(t, step)
	}
}

func (s *Swarm) payload(p *compose.Payload) revision.Payload {
	return revision.Payload{ID: s.id(), Name: p.Name, Labels: revision.LabelsWithSum(p), Sum: p.Sum}
}

func (s *Swarm) writeService(t testing.TB, step plan.Step) {
	spec := s.filled(t, step.Service.Spec)
	if step.Verb == skepapi.Create {
		s.Services = append(s.Services, swarm.Service{ID: s.id(), Meta: swarm.Meta{CreatedAt: s.Now}, Spec: spec})
		return
	}

	live := s.Service(step.Name)
	live.PreviousSpec = new(live.Spec)
	live.Spec = spec
}

func (s *Swarm) remove(t testing.TB, step plan.Step) {
	used := func(name string) {
		for _, h := range s.Services {
			needed := map[string]bool{}
			revision.AddReferences(h.Spec, needed)
			if needed[name] {
				t.Errorf("%s is removed while %s uses it", name, h.Spec.Name)
			}
		}
	}
	gone := func(p revision.Payload) bool { return p.ID == step.ID }
	switch step.Kind {
	case skepapi.KindNetwork:
		s.Networks = slices.DeleteFunc(s.Networks, func(n network.Summary) bool { return n.ID == step.ID })
	case skepapi.KindSecret:
		used(step.Name)
		s.Secrets = slices.DeleteFunc(s.Secrets, gone)
	case skepapi.KindConfig:
		used(step.Name)
		s.Configs = slices.DeleteFunc(s.Configs, gone)
	case skepapi.KindService:
		s.Services = slices.DeleteFunc(s.Services, func(h swarm.Service) bool { return h.ID == step.ID })
	}
}

// filled returns a spec with the defaults that a swarm fills in.
func (s *Swarm) filled(t testing.TB, spec swarm.ServiceSpec) swarm.ServiceSpec {
	t.Helper()
	out := stored(t, spec)

	grace, delay := 10*time.Second, 5*time.Second
	c := out.TaskTemplate.ContainerSpec
	if c.StopGracePeriod == nil {
		c.StopGracePeriod = &grace
	}
	if c.DNSConfig == nil {
		c.DNSConfig = &swarm.DNSConfig{}
	}
	if out.TaskTemplate.RestartPolicy == nil {
		out.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: "any", Delay: &delay, MaxAttempts: new(uint64)}
	}
	if out.UpdateConfig == nil {
		out.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, FailureAction: "pause", Monitor: 5 * time.Second, Order: "stop-first"}
	}
	if out.RollbackConfig == nil {
		out.RollbackConfig = &swarm.UpdateConfig{Parallelism: 1, FailureAction: "pause", Monitor: 5 * time.Second, Order: "stop-first"}
	}
	out.TaskTemplate.Runtime = swarm.RuntimeContainer
	for i, n := range out.TaskTemplate.Networks {
		for id, name := range s.NetworkNames {
			if name == n.Target {
				out.TaskTemplate.Networks[i].Target = id
			}
		}
	}
	for _, ref := range c.Secrets {
		i := slices.IndexFunc(s.Secrets, func(p revision.Payload) bool { return p.Name == ref.SecretName })
		if i < 0 {
			t.Fatalf("%s refers to the secret %s, which does not exist", spec.Name, ref.SecretName)
		}
		ref.SecretID = s.Secrets[i].ID
	}
	return out
}

// stored returns a value as it comes back from the store.
func stored[T any](t testing.TB, v T) (out T) {
	t.Helper()
	raw, err := json.Marshal(v)
	if err == nil {
		err = json.Unmarshal(raw, &out)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}
