package plan_test

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/cluster"
)

func planRestart(s *plantest.Swarm, named string, runJobs bool) (*plan.Plan, error) {
	only, err := plan.Restarted(&s.State, "app", strings.Fields(named))
	if err != nil {
		return nil, err
	}

	o := plan.Order{Content: s.Content(s.LiveID), Cause: cluster.ByRestart, Only: only, OrderOptions: cluster.OrderOptions{RunJobs: runJobs}}
	p := plan.New(o, &s.State)
	return p, p.CheckPossible()
}

func TestWhatARestartWrites(t *testing.T) {
	const file = `services:
  api: {image: i, depends_on: [db], deploy: {labels: {skep.hook.pre-update: migrate}}}
  db: {image: i}
  report: {image: i, deploy: {mode: replicated-job}}`
	hookFailed := &swarm.UpdateStatus{State: swarm.UpdateStatePaused, Message: "the pre-update command has failed: exit 1"}

	for name, c := range map[string]struct {
		named             string
		runJobs, migrates bool
		update            *swarm.UpdateStatus // of api
		want              string              // the steps, or the error
	}{
		"all but the jobs":       {want: "update db, update api"},
		"by both kinds of names": {named: "app_api db api", want: "update db, update api"},
		"a named job":            {named: "report", want: "update report"},
		"with hooks":             {named: "api", runJobs: true, migrates: true, want: "update api"},
		"an unknown name":        {named: "dv", want: "stack app has no service dv"},
		"before a failed hook":   {update: hookFailed, want: "service app_api: its last update has not got past its hook: add --run-jobs, or roll back first"},
		"beside a failed hook":   {named: "db", update: hookFailed, want: "update db"},
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New()
			deploy(t, s, file, false)
			s.Service("app_api").UpdateStatus = c.update

			p, err := planRestart(s, c.named, c.runJobs)
			if err != nil {
				if err.Error() != c.want {
					t.Errorf("got %v, want %s", err, c.want)
				}
				return
			}
			if got := brief(p.Steps); got != c.want || p.Migrates() != c.migrates {
				t.Errorf("got %q, which migrates: %t", got, p.Migrates())
			}
		})
	}
}

func TestARestartKeepsChangesByHand(t *testing.T) {
	s := plantest.New()
	deploy(t, s, "services: {web: {image: 'web:1'}}", false)
	s.Service("app_web").Spec.TaskTemplate.ContainerSpec.Image = "web:fixed"

	p, err := planRestart(s, "", false)
	if err != nil {
		t.Fatal(err)
	}
	s.Apply(t, p)

	if task := s.Service("app_web").Spec.TaskTemplate; task.ContainerSpec.Image != "web:fixed" || task.ForceUpdate != 1 {
		t.Errorf("the image is %s, and ForceUpdate is %d", task.ContainerSpec.Image, task.ForceUpdate)
	}
}
