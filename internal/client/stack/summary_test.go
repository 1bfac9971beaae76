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
func summaryOf(t *testing.T, d cluster.Deploy, urls ...skepapi.RoutedURL) (text string) {
	synctest.Test(t, func(t *testing.T) {
		var web compose.Service
		web.Spec.Name, web.Spec.Labels = "app_web", map[string]string{labels.HTTPHost: "a.test"}
		gateway := skepapi.GatewayStatus{Enabled: true, Services: []skepapi.RoutedService{{Name: web.Spec.Name, URLs: urls}}}
		out := &output{client: Client{API: (&countingDaemon{answers: map[string]any{"/skep/gateway": gateway}}).start(t)}}
		plan := &deploy.Plan{Stack: &compose.Stack{Name: "app", Services: []compose.Service{web}}}
		newRollout(&runFlags{}, out, plan, &deploy.State{}).summarize(t.Context(), "serves", d)
		text = out.text.String()
	})
	return text
}

func TestTheSummaryNamesSitesWithoutACertificate(t *testing.T) {
	text := summaryOf(t, cluster.Deploy{},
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
	d := cluster.Deploy{Progress: cluster.DeployProgress{Writes: []cluster.ServiceWrite{{Verb: string(deploy.Update), Name: "app_web"}}}}
	if text := summaryOf(t, d); strings.Contains(text, "nothing had to change") {
		t.Error(text)
	}
}
