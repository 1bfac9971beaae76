package access

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func TestProgramOf(t *testing.T) {
	t.Parallel()
	program := func(log *swarm.Driver, env ...string) any {
		return programOf(&swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{LogDriver: log, ContainerSpec: &swarm.ContainerSpec{Env: env}}})
	}
	if !equal(program(nil, "A=1", "B=2"), program(nil, "B=2", "A=1")) {
		t.Error("the order of different variables counts")
	}
	if equal(program(nil, "A=1", "A=2"), program(nil, "A=2", "A=1")) {
		t.Error("the order of a repeated variable does not count, although the last value wins")
	}
	if equal(program(nil), program(&swarm.Driver{})) {
		t.Error("the daemon's log driver counts as the swarm's")
	}
}
