package conditions

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestRoutesThatRefuse(t *testing.T) {
	st, index := store.New(), uint64(0)
	create := func(name string, env []string, pairs ...string) {
		t.Helper()
		spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: name, Labels: map[string]string{}}}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Env: env}
		for pair := range slices.Chunk(pairs, 2) {
			spec.Labels[pair[0]] = pair[1]
		}
		index++
		if err := st.Apply(index, store.Entry{Changes: []store.Change{store.Services.Create(&cluster.Service{ID: name, Spec: spec})}}); err != nil {
			t.Fatal(err)
		}
	}
	check := func(want string) {
		t.Helper()
		if got := routes(st.View())["web"]; !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	create("web", nil, "traefik.http.routers.a.rule", "Host(`a.test`)", "traefik.http.routers.a.middlewares", "zip")
	check("")
	create(cluster.GatewayService, []string{`SKEP_GATEWAY={"HTTPPort":80,"HTTPSPort":443}`}, labels.Gateway, "true")
	check("middleware zip")
	create("edge", nil, "traefik.http.middlewares.zip.compress", "true")
	check("")
}
