package assign

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func TestLabelsAreSentUntilTheLastGatewayThatReadsThemHasEnded(t *testing.T) {
	spec := func(format string, forceUpdate uint64) *swarm.ServiceSpec {
		env := cluster.GatewayEnv + `={"HTTPPort":80,"HTTPSPort":443,"Format":` + format + "}"
		return &swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Env: []string{env}}, ForceUpdate: forceUpdate}}
	}

	for name, c := range map[string]struct {
		task, current *swarm.ServiceSpec
		state         cluster.State
		want          bool
	}{
		"converted":           {spec("0", 1), spec("3", 1), cluster.StateRunning, true},
		"replaced":            {spec("0", 1), spec("3", 1), cluster.StateShutdown, false},
		"updated by an admin": {spec("0", 1), spec("3", 2), cluster.StateRunning, false},
		"of a later release":  {spec("1", 1), spec("3", 1), cluster.StateRunning, false},
	} {
		st := store.New()
		apply := func(change store.Change) {
			if err := st.Apply(st.View().Index()+1, store.Entry{Changes: []store.Change{change}}); err != nil {
				t.Fatal(err)
			}
		}
		apply(store.Services.Create(&cluster.Service{ID: "g", Spec: c.task}))
		g := *st.View().Service("g")
		apply(store.CreateTask(&cluster.Task{ID: "t", ServiceID: "g", SpecVersion: g.SpecVersion, Status: cluster.Status{State: c.state}}))
		g.Spec = c.current
		apply(store.Services.Update(&g))

		if got := needsLabels(st.View(), st.View().Service("g")); got != c.want {
			t.Errorf("%s: labels are sent: %v", name, got)
		}
	}
}
