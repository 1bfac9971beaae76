package stack

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// summaryOf returns the last lines of a deploy of the service app_web, whose plan has no changes.
func summaryOf(t *testing.T, served cluster.Revision, urls ...skepapi.RoutedURL) (text string) {
	synctest.Test(t, func(t *testing.T) {
		var web compose.Service
		web.Spec.Name, web.Spec.Labels = "app_web", map[string]string{labels.HTTPHost: "a.test"}
		gateway := skepapi.GatewayStatus{Enabled: true, Services: []skepapi.RoutedService{{Name: web.Spec.Name, URLs: urls}}}
		docker := &fakeDocker{APIClient: (&countingDaemon{answers: map[string]any{"/skep/gateway": gateway}}).start(t)}

		r := newRollout(&runFlags{}, docker, &Deployment{Want: &compose.Stack{Name: "app", Services: []compose.Service{web}}, api: docker})
		served.Stack, served.Applied = "app", true
		r.number = served.Number
		r.history = skepapi.History{Revisions: cluster.History{{Number: served.Number - 1, Phase: cluster.Served}, &served}, Services: []skepapi.ServiceProgress{{Name: web.Spec.Name}}}
		r.summarize(t.Context())
		text = docker.out.String()
	})
	return text
}

func TestTheSummaryNamesSitesWithoutACertificate(t *testing.T) {
	text := summaryOf(t, cluster.Revision{},
		skepapi.RoutedURL{URL: "http://plain.test"},
		skepapi.RoutedURL{URL: "https://issued.test", Certificate: &skepapi.CertificateStatus{Expires: time.Unix(1, 0), Error: "not renewed"}},
		skepapi.RoutedURL{URL: "https://~pattern", Certificate: &skepapi.CertificateStatus{}},
		skepapi.RoutedURL{URL: "https://new.test/a", Certificate: &skepapi.CertificateStatus{}},
		skepapi.RoutedURL{URL: "https://new.test/b", Certificate: &skepapi.CertificateStatus{}},
		skepapi.RoutedURL{URL: "https://refused.test", Certificate: &skepapi.CertificateStatus{Error: "no A record"}},
	)
	for _, want := range []string{"Warning: refused.test gets no certificate: no A record", "; no certificate yet for new.test, refused.test\n"} {
		if !strings.Contains(text, want) || strings.Contains(text, "not renewed") {
			t.Errorf("want %q in:\n%s", want, text)
		}
	}
}

// The leader plans again, and so also reverts a change that came after the client had read the stack.
func TestTheSummaryCountsWhatOnlyTheLeaderHasChanged(t *testing.T) {
	r := cluster.Revision{Writes: []cluster.ServiceWrite{{Verb: string(skepapi.Update), Name: "app_web", Done: true}}}
	checkWords(t, summaryOf(t, r), "!nothing had to change")
	checkWords(t, summaryOf(t, cluster.Revision{}), "nothing had to change")
}

func TestASiteThatAnswersWithAnErrorIsNotSaidToServe(t *testing.T) {
	r := cluster.Revision{Unanswered: []string{"a.test answers 403"}}
	checkWords(t, summaryOf(t, r), "Stack app runs, but a.test answers 403", "!serves")
}

func TestTheSummarySaysWhetherAMigrationCanBeUndone(t *testing.T) {
	r := cluster.Revision{Number: 2, Migrates: true}
	checkWords(t, summaryOf(t, r), "cannot be undone", "!--data")

	r.RestorePoints = []cluster.RestorePoint{{Done: true}}
	checkWords(t, summaryOf(t, r), "!cannot be undone", "'skep stack rollback --data app'")
}
