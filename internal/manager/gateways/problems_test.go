package gateways

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestWarningsAboutLabelsThatHaveNoEffect(t *testing.T) {
	s := newState(t)
	gateway := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: cluster.GatewayService, Labels: map[string]string{labels.Gateway: "true"}}}
	s.apply(store.Services.Create(&cluster.Service{ID: "gateway", Spec: gateway}))
	type set = map[string]string
	routed := set{"traefik.enable": "true", "traefik.http.routers.a.rule": "Host(`a.test`)", "traefik.http.routers.a.tls": "true"}
	for _, c := range []struct {
		service, container set
		want               string
	}{
		{routed, nil, ""},
		{routed, routed, ""},
		{nil, set{"traefik.enable": "false"}, ""},
		{nil, routed, "the service is not served: move them from labels to deploy.labels"},
		{nil, set{"caddy": "a.test"}, "the service is not served: move them"},
		{routed, set{"traefik.http.routers.a.middlewares": "auth"}, "they have no effect: move them"},
		{set{labels.HTTPHost: "a.test", labels.Weight: "5"}, nil, "no effect on requests by host name"},
	} {
		spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "web", Labels: c.service}}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Labels: c.container}
		if got := strings.Join(Warnings(s.View(), spec), "\n"); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%v, %v: got %q, want %q", c.service, c.container, got, c.want)
		}
	}
}
