package scenarios

import (
	"bytes"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/simca"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// ninetyDays is the lifetime of a usual certificate.
const ninetyDays = 90 * 24 * time.Hour

func TestSitesAndDashboardGetNewKeys(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		ca := simca.Start(f, "m1", ninetyDays)
		f.Do("m1", "access enable --name swarm.example.com")
		f.Refused(1, "a name of its own", "m1", "gateway enable --dashboard-name swarm.example.com "+ca.Flags)
		f.Do("m1", "gateway enable --dashboard-name ui.example.com "+ca.Flags)
		f.Refused(1, "a name of its own", "m1", "access enable --name ui.example.com")
		f.Refused(1, "belongs to the dashboard", "m1", "service create -d --name fake --http-host ui.example.com skep/whoami")
		f.Do("m1", "service create -d --name shop --http-host shop.example.com skep/whoami")
		f.Do("m1", "service create -d --name wiki --http-host wiki.test --http-tls local skep/whoami")

		wiki := visitors.Visitor{URL: "https://wiki.test/", Roots: visitors.LocalCA(f, "m1")}
		sites := []visitors.Visitor{
			wiki, {URL: "https://shop.example.com/", Roots: ca.Roots}, {URL: "https://ui.example.com:2376/version", Roots: ca.Roots},
		}
		var keys [][]byte
		for i, status := range []int{http.StatusOK, http.StatusOK, http.StatusUnauthorized} {
			keys = append(keys, sites[i].Await(f, "m1", status).Certificate.RawSubjectPublicKeyInfo)
		}
		f.Prints("m1", "gateway status", "Dashboard:    ui.example.com")
		f.Eventually("all certificates are stored", func() string { // a gateway serves its own order before that
			return fleet.Wants(0, strings.Count(f.Try("m1", "gateway status").Out, "none yet"), "names without one")
		})
		oldAccount := acmeAccount(f)

		f.Says("due for a new key: 3", "m1", "gateway rotate")
		f.Eventually("all sites have new keys", func() (old string) {
			for i, site := range sites {
				a := site.Send(f, "m1")
				if a.Err != nil {
					t.Fatalf("a site is interrupted: %v", a.Err)
				}
				if bytes.Equal(a.Certificate.RawSubjectPublicKeyInfo, keys[i]) {
					old += site.URL + " "
				}
			}
			return old
		})
		if now := acmeAccount(f); now == "" || now == oldAccount {
			t.Errorf("the account is %q, and was %q", now, oldAccount)
		}

		f.Do("m1", "gateway rotate --local-ca")
		f.Eventually("the local CA has another root", func() string {
			if visitors.LocalCA(f, "m1").Equal(wiki.Roots) {
				return "it has the old one"
			}
			return ""
		})
		wiki.Roots = visitors.LocalCA(f, "m1")
		wiki.Await(f, "m1", http.StatusOK)
	})
}

func acmeAccount(f *fleet.Fleet) string {
	var status struct{ Certificates struct{ Account string } }
	if err := f.Call("m1", "GET", "/skep/gateway", nil, &status); err != nil {
		f.T.Fatal(err)
	}
	return status.Certificates.Account
}

func TestAFailedOrderIsRetriedOnRequest(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		ca := simca.Start(f, "m1", ninetyDays)
		ca.Resolve("late.example.com", func() string { return "" })
		f.Do("m1", "gateway enable "+ca.Flags)
		f.Do("m1", "service create -d --name shop --http-host late.example.com skep/whoami")
		f.Prints("m1", "gateway status", "https://late.example.com: no new certificate", "next attempt in 14m")
		f.Refused(2, "no new certificate", "m1", "gateway status")

		ca.Resolve("late.example.com", nil)
		f.Says("late.example.com", "m1", "gateway retry")
		visitors.Visitor{URL: "https://late.example.com/", Roots: ca.Roots}.Await(f, "w1", http.StatusOK)
	})
}

func TestAnOrderOutlastsTheLossOfTheLeader(t *testing.T) {
	inSwarm(t, "m1 m2 m3", func(t *testing.T, f *fleet.Fleet) {
		leader := f.Leader("m1")
		rest := slices.DeleteFunc([]string{"m1", "m2", "m3"}, func(m string) bool { return m == leader })
		validating, killed := make(chan struct{}), make(chan struct{})
		begin := sync.OnceFunc(func() { close(validating) })
		ca := simca.Start(f, rest[0], ninetyDays)
		ca.Resolve("lost.example.com", func() string {
			begin()
			<-killed
			return rest[0]
		})
		f.Do(leader, "gateway enable "+ca.Flags)
		f.Do(leader, "service create -d --name shop --mode global --http-host lost.example.com skep/whoami")

		select {
		case <-validating:
		case <-time.After(fleet.Patience):
			t.Fatal("no certificate was ordered")
		}
		f.Skep("machine", "kill", leader)
		close(killed)
		for _, m := range rest {
			visitors.Visitor{URL: "https://lost.example.com/", Roots: ca.Roots}.Await(f, m, http.StatusOK)
		}

		f.Says("certificates are deleted", rest[0], "gateway disable --remove-certificates")
		f.Refused(1, "does not exist yet", rest[0], "gateway ca")
	})
}

func TestAllGatewaysShareOneCertificateAndKeepIt(t *testing.T) {
	inSwarm(t, "m1 w1 w2", func(t *testing.T, f *fleet.Fleet) {
		ca := simca.Start(f, "w2", ninetyDays)
		f.Do("m1", "gateway enable "+ca.Flags)
		f.Do("m1", "service create -d --name shop --http-host shop.example.com skep/whoami")
		shop := visitors.Visitor{URL: "https://shop.example.com/", Roots: ca.Roots}
		first := shop.Await(f, "m1", http.StatusOK).Certificate
		for _, m := range []string{"w1", "w2"} {
			if !shop.Await(f, m, http.StatusOK).Certificate.Equal(first) {
				t.Errorf("%s has another certificate", m)
			}
		}
		f.Refused(1, "shop.example.com is already in use by service 'shop'", "m1",
			"service create -d --name other --http-host shop.example.com skep/whoami")

		f.Do("m1", "gateway disable")
		shop.Await(f, "w2", 0)
		f.Do("m1", "gateway enable "+ca.Flags)
		shop.Await(f, "w2", http.StatusOK)
		if ca.Orders() != 1 {
			t.Errorf("%d orders for one name", ca.Orders())
		}
	})
}

func TestSourcesAndHostNamesOfASiteChange(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		ca := simca.Start(f, "m1", ninetyDays)
		f.Do("m1", "gateway enable "+ca.Flags)
		f.Do("m1", "service create -d --name shop --http-host shop.example.com --http-sources "+f.IP("m1")+" skep/whoami")
		visitors.Visitor{URL: "https://shop.example.com/", Roots: ca.Roots}.Await(f, "m1", http.StatusForbidden)

		f.Do("m1", "service update -d --http-sources "+f.OwnAddr("m1")+" --http-host-add www.example.com shop")
		visitors.Visitor{URL: "https://www.example.com/", Roots: ca.Roots}.Await(f, "m1", http.StatusOK)

		f.Do("m1", "service update -d --http-host-rm www.example.com --label-rm skep.http.sources shop")
		visitors.Await(f, "m1", "http://www.example.com/", http.StatusNotFound)
	})
}
