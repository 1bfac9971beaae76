package certs

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func acmeHost(name string) host {
	return host{name: name, source: certstatus.SourceACME, directory: "https://acme.test/dir"}
}

func TestWaitsDoubleUpToADay(t *testing.T) {
	h, now := acmeHost(shop), time.Now()
	minutes := []time.Duration{15, 30, 60, 120, 240, 480, 960, 1440}
	for i := range 100 {
		h.status = h.failed(errors.New("refused"), now, defaultTiming().backoff)
		want := minutes[min(i, len(minutes)-1)] * time.Minute
		act, at := h.plan(now)
		if act != actionNone || at.Sub(now) != want {
			t.Fatalf("after failure %d: action %d, wait %s, want %s", i+1, act, at.Sub(now), want)
		}
		if act, _ = h.plan(at); act != actionIssue {
			t.Fatalf("after wait %d: action %d", i+1, act)
		}
		now = at
	}
}

func TestAnotherDirectoryEndsTheWaitAfterAPause(t *testing.T) {
	h, now := acmeHost(shop), time.Now()
	h.status, h.statusModified = h.failed(errors.New("refused"), now, time.Hour), now
	h.directory = "https://other.test/dir"
	if act, at := h.plan(now); act != actionNone || at.Sub(now) != disagreementPause {
		t.Errorf("action %d, wait %s", act, at.Sub(now))
	}
}

func TestPrivateNamesAreOrderedFromPrivateAuthoritiesOnly(t *testing.T) {
	now := time.Now()
	for _, name := range []string{"app.localhost", "db.internal", "nas.local", "wiki", "10.0.0.1"} {
		h := acmeHost(name)
		if act, _ := h.plan(now); act != actionIssue {
			t.Errorf("%s at a private authority: action %d", name, act)
		}
		h.publicOnly = true
		if act, _ := h.plan(now); act != actionReport || !strings.Contains(h.describe(now).Error, "skep.http.tls=local") {
			t.Errorf("%s at a public authority: action %d, status %+v", name, act, h.describe(now))
		}
		h.status = h.describe(now)
		if act, _ := h.plan(now); act != actionNone {
			t.Errorf("%s after the report: action %d", name, act)
		}
	}
	if !labels.PublicHost(shop) || !labels.PublicAuthority("acme-v02.api.letsencrypt.org") || labels.PublicAuthority("myssl.com") {
		t.Error("public names or authorities are not recognised")
	}
}

func TestAnOrderIsRepeatedSoonIfANodeDidNotListenYet(t *testing.T) {
	h, now := host{name: "a.example.com", source: certstatus.SourceACME}, time.Now()
	for _, want := range []time.Duration{startPause, 15 * time.Minute} {
		h.status = h.failed(refusal{problem: acme.Problem{Type: acme.ProblemTypeConnection, Detail: "connection refused"}}, now, 15*time.Minute)
		if got := h.status.NextAttempt.Sub(now); got != want {
			t.Errorf("wait after failure %d: %v, want %v", h.status.Failures, got, want)
		}
	}
}

func TestADeadServerDoesNotLengthenTheWaitForHours(t *testing.T) {
	h, now := acmeHost(shop), time.Now()
	dead := refusal{problem: acme.Problem{Type: acme.ProblemTypeConnection, Detail: "no route to host"}}
	want := map[int]time.Duration{2: 15 * time.Minute, 24: 15 * time.Minute, 25: 30 * time.Minute, 40: maxBackoff}
	for n := 1; n <= 40; n++ {
		h.status = h.failed(dead, now, 15*time.Minute)
		if got := h.status.NextAttempt.Sub(now); want[n] != 0 && got != want[n] {
			t.Errorf("wait after failure %d: %v, want %v", n, got, want[n])
		}
	}
}

func TestOnlyAConnectionOrTheAuthorityShortensTheFirstWait(t *testing.T) {
	now := time.Now()
	for _, tc := range []struct {
		err  error
		want time.Duration
	}{
		{refusal{problem: acme.Problem{Type: acme.ProblemTypeDNS, Detail: "timeout"}}, 15 * time.Minute},
		{dnsError{errors.New("i/o timeout")}, 15 * time.Minute},
		{refusal{retryAfter: parseRetryAfter("5", now)}, 5 * time.Second},
		{refusal{retryAfter: parseRetryAfter("Fri, 31 Dec 2100 23:59:59 GMT", now)}, maxRetryAfter},
		{refusal{retryAfter: parseRetryAfter("-1", now)}, 15 * time.Minute},
	} {
		if got := acmeHost(shop).failed(tc.err, now, 15*time.Minute).NextAttempt.Sub(now); got != tc.want {
			t.Errorf("wait after %#v: %v, want %v", tc.err, got, tc.want)
		}
	}
}

func TestAFailedOrderNamesTheFirewallForPublicNames(t *testing.T) {
	timeout := refusal{problem: acme.Problem{Type: acme.ProblemTypeConnection, Detail: "Timeout during connect"}}
	for name, want := range map[string]string{
		"203.0.113.1": "firewall", "[2001:db8::1]": "firewall", shop: "firewall", "10.0.0.1": "private address", "nas.local": "private name",
	} {
		text := acmeHost(name).failed(timeout, time.Now(), time.Minute).Error
		if !strings.Contains(text, want) || strings.Contains(text, "--dns") != (want == "private name") {
			t.Errorf("%s: want %q in: %s", name, want, text)
		}
	}
}
