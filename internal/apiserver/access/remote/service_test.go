package remote

import (
	"crypto/tls"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/grants/ticket"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

func TestCodesGoOnlyToTheGatewayAndOpenNoDashboard(t *testing.T) {
	s := newSite(t)
	for name, all := range map[string]map[string]string{
		"wiki": {labels.HTTPHost: "a.test", labels.HTTPLogin: "alice"}, "open": {labels.HTTPHost: "b.test"}, cluster.GatewayService: {labels.Gateway: "true"},
	} {
		spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: name, Labels: all}}
		s.must(alone{s.api.Store}.Propose(t.Context(), store.Services.Create(&cluster.Service{ID: name, Spec: spec})))
	}
	link := func(service, page string) url.Values {
		return url.Values{"service": {service}, "url": {page}, "challenge": {route.Challenge("mine")}}
	}
	for _, query := range []url.Values{
		link("wiki", "https://b.test/"), link("open", "https://b.test/"), link("wiki", "http://a.test/"), link("wiki", "https://a.test:8080/"),
		link("wiki", "https://a.test@b.test/"), link("wiki", `https://b.test\@a.test/`), {"service": {"wiki"}, "url": {"https://a.test/"}},
	} {
		if _, err := s.ServiceHost(query); err == nil {
			t.Errorf("%v is accepted", query)
		}
	}

	made, err := s.api.CreateGrant(t.Context(), cluster.Grant{Name: "alice", ClientRights: cluster.ClientRights{Role: cluster.RoleNone}})
	s.must(err)
	s.must(s.api.SetPassword(t.Context(), "alice", password))
	wiki := link("wiki", "https://a.test//b.test?q=1")
	if _, err := s.ServiceByPassword(httptest.NewRecorder(), from("192.0.2.1"), wiki, "alice", "a guess"); !errdefs.IsUnauthorized(err) {
		t.Errorf("a wrong password: %v", err)
	}
	to, err := s.ServiceByPassword(httptest.NewRecorder(), from("192.0.2.1"), wiki, "alice", password)
	s.must(err)
	query, _ := url.ParseQuery(strings.TrimPrefix(to, "https://a.test/.skep/sign-in?"))
	if code, ok := ticket.Read(s.api.Store.View(), query.Get("code"), time.Now()); !ok || code.User.ID != "alice" || query.Get("to") != "//b.test?q=1" {
		t.Errorf("the browser goes to %s", to)
	}

	r := from("192.0.2.1")
	r.Header.Set("Authorization", "Bearer "+made.Token)
	r.Header.Set("Cookie", sessionCookie+"="+query.Get("code"))
	if _, err := s.Authenticate(r); err == nil {
		t.Error("a user without a role may use the API")
	}
	if err := s.SignInByPassword(httptest.NewRecorder(), from("192.0.2.1"), "alice", password); !errdefs.IsPermissionDenied(err) {
		t.Errorf("a user without a role at the dashboard: %v", err)
	}
}

func TestOnlyCertificatesOfGrantsAreAskedFor(t *testing.T) {
	s := newSite(t)
	if askForCertificates(&tls.Config{}, s.api.Store.View()).ClientAuth != tls.NoClientCert {
		t.Error("a swarm without grants asks for a certificate")
	}
	for id, want := range map[string]bool{s.grant("ci", "", cluster.RoleRead).ID: true, "of a bank": false} {
		cert, key, _, err := pki.NewClient(id, time.Now(), time.Time{})
		s.must(err)
		pair, err := tls.X509KeyPair(cert, key)
		s.must(err)
		request := tls.CertificateRequestInfo{
			AcceptableCAs:    askForCertificates(&tls.Config{}, s.api.Store.View()).ClientCAs.Subjects(), //lint:ignore SA1019 it is no system pool
			SignatureSchemes: []tls.SignatureScheme{tls.ECDSAWithP256AndSHA256}, Version: tls.VersionTLS13,
		}
		if err := request.SupportsCertificate(&pair); (err == nil) != want {
			t.Errorf("the certificate %s: %v", id, err)
		}
	}
}
