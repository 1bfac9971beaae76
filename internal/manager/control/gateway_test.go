package control

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// asGateway makes a spec that of the gateway.
func asGateway(httpPort int) edit {
	return func(s *swarm.ServiceSpec) {
		s.Name, s.Labels, s.Mode = cluster.GatewayService, map[string]string{"skep.gateway": "true"}, swarm.ServiceMode{Global: &swarm.GlobalService{}}
		s.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "host"}}
		env := fmt.Sprintf(`SKEP_GATEWAY={"HTTPPort":%d,"HTTPSPort":443,"Routing":{"Expose":"all","HTTPS":"preferred"}}`, httpPort)
		s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "skep/gateway:latest", Env: []string{env}}
	}
}

func withLabels(pairs ...string) edit {
	return func(s *swarm.ServiceSpec) {
		s.Labels = map[string]string{}
		for pair := range slices.Chunk(pairs, 2) {
			s.Labels[pair[0]] = pair[1]
		}
	}
}

func editedSpec(edits ...edit) *swarm.ServiceSpec {
	spec := webSpec("web")
	for _, e := range edits {
		e(&spec)
	}
	return &spec
}

func swarmWithGateway(t *testing.T) *swarmOf {
	s := swarmWithObjects(t, store.Format)
	shop := editedSpec(withLabels("skep.http.host", "shop.example.com,example.com/shop"), withPorts(swarm.PortConfig{Protocol: "tcp", TargetPort: 80, PublishedPort: 8000}))
	shop.Name = "shop"
	s.propose(t, store.Services.Create(&cluster.Service{ID: "gw", Spec: editedSpec(asGateway(80))}), store.Services.Create(&cluster.Service{ID: "shop", Spec: shop}))
	return s
}

func TestRulesForHostNamesAndScaling(t *testing.T) {
	now := swarmWithGateway(t).store.View()
	named := withLabels("skep.http.host", "a.example.com")
	job := func(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}} }
	tcp := withPorts(swarm.PortConfig{TargetPort: 80, PublishedPort: 9000})
	for _, c := range []struct {
		rule  string
		edits []edit
		want  string // "": it is accepted
	}{
		{"host names", []edit{named}, ""},
		{"host names", []edit{withLabels("skep.http.host", "example.com")}, ""},
		{"host names", []edit{withLabels("skep.http.host", "Example.com/shop/")}, "example.com/shop is already in use by service 'shop'"},
		{"host names", []edit{withLabels("skep.http.rate", "80")}, "skep.http.rate has no effect without skep.http.host"},
		{"host names", []edit{named, job}, "a job cannot have a host name"},
		{"host names", []edit{named, inNetworks(swarm.NetworkAttachmentConfig{Target: "host"})}, "cannot reach tasks in the network host"},
		{"host names", []edit{withPorts(swarm.PortConfig{Protocol: "udp", TargetPort: 1, PublishedPort: 443, PublishMode: "host"})}, "port 443/udp is already in use by the gateway"},
		{"gateway", []edit{asGateway(81)}, ""},
		{"gateway", []edit{asGateway(443)}, "two different ports"},
		{"gateway", []edit{asGateway(8000)}, "port 8000/tcp is published by service 'shop'"},
		{"gateway", []edit{asGateway(81), withLabels()}, "are for the service that `skep gateway enable` creates"},
		{"gateway", []edit{withLabels("skep.gateway", "true")}, "are for the service that `skep gateway enable` creates"},
		{"scaling", []edit{withLabels("skep.scale", "0..1"), tcp}, ""},
		{"scaling", []edit{withLabels("skep.scale", "0..1")}, "nothing could start the service"},
		{"scaling", []edit{withLabels("skep.scale", "0..2"), tcp}, "needs a target"},
		{"scaling", []edit{withLabels("skep.scale", "1..2", "skep.scale.requests", "5"), tcp}, "has no host name"},
		{"scaling", []edit{withLabels("skep.scale.idle", "1m")}, "has no effect without skep.scale=0..N"},
	} {
		got := broken(t, now, c.rule, nil, func(s *swarm.ServiceSpec) { *s = *editedSpec(c.edits...) })
		if (len(got) == 0) != (c.want == "") || len(got) > 0 && !strings.Contains(got[0], c.want) {
			t.Errorf("%s, %v: got %q, want %q", c.rule, editedSpec(c.edits...).Labels, got, c.want)
		}
	}
}

func TestWarningsAboutRoutesAndScalers(t *testing.T) {
	with, without := swarmWithGateway(t).store.View(), swarmWithObjects(t, store.Format).store.View()
	router := withLabels("traefik.http.routers.a.rule", "Host(`a.example.com`)", "traefik.http.routers.a.middlewares", "auth")
	for _, c := range []struct {
		v    store.View
		edit edit
		want string
	}{
		{without, router, ""},
		{with, router, "middleware auth answer with status 503"},
		{without, withLabels("skep.http.host", "a.example.com"), "skep gateway enable"},
		{with, withLabels("skep.http.host", "a.example.com"), ""},
		{with, withLabels("sablier.enable", "true"), "sablier.enable: use skep.scale=0..1"},
		{with, withLabels("swarm.autoscaler", "true"), "swarm.autoscaler: use skep.scale=MIN..MAX"},
	} {
		spec := editedSpec(c.edit)
		got := strings.Join(append(gateways.Warnings(c.v, spec), scaleWarnings(c.v, spec)...), "\n")
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%v: got %q, want %q", spec.Labels, got, c.want)
		}
	}
}
