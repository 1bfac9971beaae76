package stack

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/reach"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestABuiltServiceWithOnlyAPortGetsAHintAtAURL(t *testing.T) {
	printed := func(change func(*compose.Service, *skepapi.PlanStep)) string {
		server := compose.Service{Name: "server", Build: &compose.Build{}}
		server.Spec.Name = "app_server"
		server.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 8000, PublishedPort: 8000}}}
		step := skepapi.PlanStep{Kind: skepapi.KindService, Verb: skepapi.Create, Name: "app_server"}
		change(&server, &step)

		var out strings.Builder
		printSource(&out, &Deployment{Plan: skepapi.Plan{Steps: []skepapi.PlanStep{step}}, Want: &compose.Stack{Services: []compose.Service{server}}})
		return out.String()
	}

	checkWords(t, printed(func(*compose.Service, *skepapi.PlanStep) {}), "8000/tcp", "x-skep: {site: server}")
	checkWords(t, printed(func(_ *compose.Service, step *skepapi.PlanStep) { step.Verb = skepapi.Update }), "!x-skep")
	checkWords(t, printed(func(s *compose.Service, _ *skepapi.PlanStep) { s.Build = nil }), "!x-skep")
	checkWords(t, printed(func(s *compose.Service, _ *skepapi.PlanStep) {
		s.Spec.Labels = map[string]string{labels.HTTPHost: "a.test"}
	}), "!x-skep")
}

func TestACertificateThatTheVisitHasGotIsNotAwaited(t *testing.T) {
	u := skepapi.RoutedURL{URL: "https://a.test", Certificate: &skepapi.CertificateStatus{}}
	for outcome, want := range map[reach.Outcome]bool{reach.Answered: false, reach.Untrusted: false, reach.NoCertificate: true, reach.Timeout: true} {
		r := &rollout{visit: &reach.Result{URL: u.URL, Outcome: outcome}}
		if r.awaitsCertificate(u) != want {
			t.Errorf("after the outcome %s, want %v", outcome, want)
		}
	}
}
