package control

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

const ruleLabel = "traefik.http.routers.a.rule"

func certificateFile(t *testing.T, names ...string) string {
	key, template := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), &x509.Certificate{DNSNames: names}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "cert.pem")
	if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestNoServiceGetsANameOfTheDashboard(t *testing.T) {
	s := swarmWithObjects(t, store.Format)
	api, ctx := s.apis["m1"], t.Context()
	if _, err := api.Services.Create(ctx, *editedSpec(withLabels("skep.http.host", "swarm.example.com")), ServiceOptions{}); err != nil {
		t.Fatal(err)
	}
	file := certificateFile(t, "File.example.com", "*.example.com")
	c := *api.Store.View().Cluster()
	c.Remote = cluster.RemoteAPI{Port: 2376, Names: []string{"Swarm.example.com"}, CertFile: file, KeyFile: file}
	s.propose(t, store.PutCluster(&c))
	const refusal = "belongs to the dashboard"
	for i, c := range []struct {
		edit    edit
		refused bool
	}{
		{withLabels("skep.http.host", "SWARM.example.com./ui"), true},
		{withLabels(ruleLabel, "Host(`file.example.com.`)"), true},
		{withLabels(ruleLabel, "HostRegexp(`^(swarm|a)\\.example\\.com$`)"), true},
		{withLabels(ruleLabel, "Host(`a.example.com`)", "traefik.http.routers.a.tls.domains[0].sans", "swarm.example.com"), true},
		{withLabels(ruleLabel, "HostRegexp(`.+\\.example\\.com`)"), false},
		{withLabels("skep.http.host", "a.example.com"), false},
	} {
		spec := editedSpec(c.edit)
		spec.Name = ""
		if _, err := api.Services.Create(ctx, *spec, ServiceOptions{}); (err != nil) != c.refused || err != nil && !strings.Contains(err.Error(), refusal) {
			t.Errorf("case %d: %v", i, err)
		}
	}

	update := func(hosts string, opts ServiceOptions) string {
		version := s.store.View().ServiceByName("web").Version
		resp, err := api.Services.Update(ctx, "web", version, *editedSpec(withLabels("skep.http.host", hosts)), opts)
		if err != nil {
			return err.Error()
		}
		return strings.Join(resp.Warnings, "\n")
	}
	for _, step := range []struct{ hosts, rollback, want string }{
		{"swarm.example.com,b.example.com", "", "swarm.example.com is a name of the dashboard"},
		{"swarm.example.com,file.example.com", "", refusal},
		{"b.example.com", "", "no gateway"},
		{"b.example.com", "previous", refusal},
		{"swarm.example.com,b.example.com", "", refusal},
	} {
		if got := update(step.hosts, ServiceOptions{Rollback: step.rollback}); !strings.Contains(got, step.want) {
			t.Errorf("%+v: got %q", step, got)
		}
	}
}

func TestWarningsNameTheMiddlewaresThatTheGatewayDoesNotFind(t *testing.T) {
	s := swarmWithGateway(t)
	const prefix = "traefik.http.middlewares."
	job := func(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}} }
	for name, spec := range map[string]*swarm.ServiceSpec{
		"plain": editedSpec(withLabels(prefix+"key.compress", "true")),
		"zoo":   editedSpec(withLabels(prefix+"zoo.compress", "true", "skep.middlewares", "private:zoo")),
		"job":   editedSpec(withLabels(prefix+"job.compress", "true"), job),
		"edge": editedSpec(withLabels("skep.middlewares", "shared", prefix+"retry.retry.attempts", "2", prefix+"chain.chain.middlewares", "key",
			prefix+"broken.chain.middlewares", "gone", prefix+"sso.digestauth.users", "a:b:c")),
	} {
		spec.Name = name
		s.propose(t, store.Services.Create(&cluster.Service{ID: name, Spec: spec}))
	}
	for _, c := range []struct{ sharing, uses, want string }{
		{"", "key,retry", ""},
		{"private:shop", "retry,chain", ""},
		{"private:shop", "key", "an admin shares"},
		{"", "zoo", "private definitions of other stacks do not count"},
		{"", "job", "job answer with status 503 until a service defines it"},
		{"", "broken", "gone answer with status 503 until a service defines it"},
		{"", "sso", "does not understand"},
	} {
		spec := editedSpec(withLabels(ruleLabel, "Host(`a.example.com`)", "traefik.http.routers.a.middlewares", c.uses, "skep.middlewares", c.sharing))
		if got := strings.Join(gateways.Warnings(s.store.View(), spec), "\n"); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
