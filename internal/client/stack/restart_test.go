package stack

import (
	"fmt"
	"testing"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/cluster"
)

func TestARestartWaitsThroughJobsAndSkipsOneShots(t *testing.T) {
	p := newProject(t)
	p.deploy(`
services:
  db: {image: i}
  reset: {image: i, restart: "no"}
  migrate: {image: i, depends_on: {db: {condition: service_healthy}}}
  web: {image: i, depends_on: {migrate: {condition: service_completed_successfully}}}`)
	p.swarm.Ended = map[string]bool{p.swarm.Service("app_reset").ID: true}
	only, err := plan.Restarted(&p.swarm.State, "app", nil)
	if err != nil {
		t.Fatal(err)
	}

	restart := plan.New(plan.Order{Content: new(p.swarm.Live()), Cause: cluster.ByRestart, Only: only}, &p.swarm.State)
	p.is(updated(restart), "[db web]")
	p.is(restart.Steps[len(restart.Steps)-1].Service.After, fmt.Sprint([]compose.After{{Service: "db", Healthy: true}}))
}
