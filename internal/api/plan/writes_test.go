package plan_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/cluster"
)

// A leader may be lost after any write, and before it has recorded that.
func TestANewLeaderMakesEachWriteOnce(t *testing.T) {
	const file = `services:
  migrate: {image: "migrate:${MIGRATE:-1}"}
  web: {image: "web:${WEB:-1}", depends_on: {migrate: {condition: service_completed_successfully}}}
  proxy: {image: proxy, depends_on: {web: {condition: service_started, restart: true}}}
`
	const old = "  old: {image: old}"
	deploying := func(text string, env ...string) func(*testing.T, *plantest.Swarm) *plan.Plan {
		return func(t *testing.T, s *plantest.Swarm) *plan.Plan { return s.Plan(stackOf(t, text, env...), true) }
	}
	restarting := func(t *testing.T, s *plantest.Swarm) *plan.Plan {
		p, err := planRestart(s, "", false)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}

	for name, c := range map[string]struct {
		before string
		plan   func(*testing.T, *plantest.Swarm) *plan.Plan
		want   string
	}{
		"a first deploy":   {"", deploying(file), "create migrate, create web, create proxy"},
		"a changed job":    {file, deploying(file, "MIGRATE=2", "WEB=2"), "update migrate, update web, update proxy"},
		"an unchanged job": {file, deploying(file, "WEB=2"), "update migrate, update web, update proxy"},
		"a late removal":   {file + old, deploying(file, "WEB=2"), "update migrate, update web, update proxy, remove old"},
		"a restart":        {file, restarting, "update web, update proxy"},
	} {
		for _, recorded := range []bool{true, false} {
			t.Run(fmt.Sprint(name, ", recorded: ", recorded), func(t *testing.T) {
				s := plantest.New()
				if c.before != "" {
					deploy(t, s, c.before, false)
				}
				first := c.plan(t, s)
				r := s.Begin(t, first)

				var made []plan.Step
				for range len(r.Writes) + 1 {
					p := s.Resume(first)
					steps := slices.Concat(p.Pending(false), p.Pending(true))
					if len(steps) == 0 {
						break
					}

					s.Do(t, steps[0])
					made = append(made, steps[0])
					if at := slices.IndexFunc(r.Writes, func(w cluster.ServiceWrite) bool { return w.Name == steps[0].Name }); at >= 0 {
						r.Writes[at].Done = recorded
					}
				}

				if got := brief(made); got != c.want {
					t.Errorf("the writes are %q, want %q", got, c.want)
				}
				for _, w := range r.Writes {
					if live := s.Service(w.Name); live != nil && live.Spec.TaskTemplate.ForceUpdate != w.ForceUpdate {
						t.Errorf("ForceUpdate of %s is %d, want %d", w.Name, live.Spec.TaskTemplate.ForceUpdate, w.ForceUpdate)
					}
				}
			})
		}
	}
}

func TestANewLeaderAddsNoWrite(t *testing.T) {
	const file = `services: {db: {image: db}, migrate: {image: "web:$TAG", deploy: {mode: replicated-job}}, web: {image: "web:$TAG"}}`
	for name, meanwhile := range map[string]func(*plantest.Swarm){
		"the job has failed": func(s *plantest.Swarm) { s.FailedJobs = map[string]bool{s.Service("app_migrate").ID: true} },
		"a user has changed another service": func(s *plantest.Swarm) {
			s.Service("app_db").Spec.TaskTemplate.ContainerSpec.Image = "db:2"
		},
		"a user has added a service": func(s *plantest.Swarm) {
			s.Services = append(s.Services, swarm.Service{ID: "id", Spec: stackOf(t, "services: {tool: {image: tool}}").Services[0].Spec})
		},
	} {
		s := plantest.New()
		deploy(t, s, file, false, "TAG=1")
		first := s.Plan(stackOf(t, file, "TAG=2"), true)
		s.Begin(t, first)
		s.Do(t, first.Pending(false)[0])
		meanwhile(s)

		p := s.Resume(first)
		if got := brief(slices.Concat(p.Pending(false), p.Pending(true))); got != "update web" {
			t.Errorf("%s: the steps are %q", name, got)
		}
	}
}
