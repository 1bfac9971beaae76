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

func TestRoutesThatRefuseOrAreUnsafe(t *testing.T) {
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
	check := func(wantRefusing, wantUnsafe string) {
		t.Helper()
		refusing, unsafe := routes(st.View())
		for _, c := range [][2]string{{refusing["web"], wantRefusing}, {unsafe["web"], wantUnsafe}} {
			if !strings.Contains(c[0], c[1]) || (c[0] == "") != (c[1] == "") {
				t.Errorf("got %q, want %q", c[0], c[1])
			}
		}
	}
	create("web", nil, "traefik.http.routers.a.rule", "Host(`a.test`)", "traefik.http.routers.a.middlewares", "zip")
	check("", "")
	create(cluster.GatewayService, []string{`SKEP_GATEWAY={"HTTPPort":80,"HTTPSPort":443}`}, labels.Gateway, "true")
	check("middleware zip", "without traefik.enable")
	create("edge", nil, "traefik.http.middlewares.zip.compress", "true")
	check("", "without traefik.enable")
}
