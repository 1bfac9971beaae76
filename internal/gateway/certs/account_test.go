package certs

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/gateway/certs/acmetest"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func (s *swarm) account() (a certstatus.Account) {
	_ = json.Unmarshal(s.storage.file(certstatus.AccountKey(certstatus.AuthorityID(s.ca.Directory))).Data, &a)
	return a
}

func TestAccountIsKeptAndGetsANewAddress(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 0)
	first := s.start()
	manageShop(first)
	s.waitIssued(shop)
	first.stop()

	s.start(func(c *Config) { c.Email = "new@example.com" })
	eventually(t, "the address is stored", func() bool { return s.account().Email == "new@example.com" })
	if got := s.ca.Contacts(s.account().URL); s.ca.Accounts() != 1 || !slices.Equal(got, []string{"mailto:new@example.com"}) {
		t.Errorf("there are %d accounts, and ours has the contacts %q", s.ca.Accounts(), got)
	}
}

func TestExternalAccountAndProfile(t *testing.T) {
	t.Parallel()
	const key = "a2V5IG9mIHRoZSBleHRlcm5hbCBhY2NvdW50LCBmb3IgdGVzdHM"
	s := newSwarm(t, 0, func(c *acmetest.Config) {
		c.ExternalAccounts, c.Profiles = map[string]string{"kid": key}, map[string]time.Duration{"shortlived": 160 * time.Hour}
	})
	unbound := s.start()
	manageShop(unbound)
	eventually(t, "the status names the option", func() bool { return strings.Contains(s.status(shop).Error, "--acme-eab-id") })
	unbound.stop()
	n := s.start(func(c *Config) {
		c.Binding, c.Profile, c.Leader = "kid", "shortlived", leaderFunc(func(_ certstatus.Request, answer any) error {
			*answer.(*certstatus.Binding) = certstatus.Binding{Directory: s.ca.Directory, KeyID: "kid", Key: key}
			return nil
		})
	})
	s.answerWith(n)
	manage(labels.TLSACME, []string{"127.0.0.1"}, n)
	if leaf := agree(t, "127.0.0.1", nil, n); leaf.NotAfter.Sub(leaf.NotBefore).Round(time.Hour) != 160*time.Hour {
		t.Errorf("the certificate is valid from %s to %s", leaf.NotBefore, leaf.NotAfter)
	}
}

func TestRenewalNamesTheCertificateThatItReplaces(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 4*time.Second)
	n := s.start()
	manageShop(n)
	first := agree(t, shop, nil, n)
	if second := agree(t, shop, first, n); !s.ca.Replaces(second) {
		t.Error("the order has no field replaces")
	}
}

func TestWaitAfterARateLimitIsThatOfTheAuthority(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 0, func(c *acmetest.Config) {
		c.NewOrder = func(w http.ResponseWriter) {
			w.Header().Set("Content-Type", "application/problem+json")
			w.Header().Set("Retry-After", "12120")
			w.WriteHeader(http.StatusTooManyRequests)
			_, _ = w.Write([]byte(`{"type":"urn:ietf:params:acme:error:rateLimited","detail":"too many certificates"}`))
		}
	})
	before := time.Now()
	manageShop(s.start())
	eventually(t, "the order has failed", func() bool { return s.status(shop).Failures == 1 })
	st := s.status(shop)
	if failed := st.NextAttempt.Add(-12120 * time.Second); failed.Before(before) || failed.After(time.Now()) || !strings.Contains(st.Error, "too many") {
		t.Errorf("the status is %+v", st)
	}
}
