package scenarios

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/client/reach"
	"github.com/skep-dev/skep/internal/sim/machines"
	"github.com/skep-dev/skep/test/hosts/fixtures/simca"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// internet lies between the commands and the machine m1, which is behind a cloud's NAT and firewall.
type internet struct {
	*fleet.Fleet
	network *reach.Network

	mu      sync.Mutex
	public  string            // the address that leads to m1
	dropped []uint16          // ports
	records map[string]string // addresses by name
	dials   int
}

// behindNAT gives m1 a public address.
func behindNAT(f *fleet.Fleet, public string) *internet {
	in := &internet{Fleet: f, network: &f.Simulation().(*machines.Fleet).Network, public: public, records: map[string]string{}}
	in.network.Dial, in.network.Lookup = in.dial, in.lookup
	f.Do("m1", "node update --label-add skep.public-address="+public+" m1")

	return in
}

func (in *internet) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	to := netip.MustParseAddrPort(addr)

	in.mu.Lock()
	in.dials++
	arrives := to.Addr().String() == in.public && !slices.Contains(in.dropped, to.Port())
	in.mu.Unlock()

	if !arrives {
		<-ctx.Done()
		return nil, ctx.Err()
	}

	return in.Dial(ctx, network, fmt.Sprint(in.IP("m1"), ":", to.Port()))
}

func (in *internet) lookup(_ context.Context, name string) ([]netip.Addr, error) {
	in.mu.Lock()
	defer in.mu.Unlock()

	if in.records[name] == "" {
		return nil, &net.DNSError{IsNotFound: true}
	}

	return []netip.Addr{netip.MustParseAddr(in.records[name])}, nil
}

func (in *internet) change(do func()) {
	in.mu.Lock()
	defer in.mu.Unlock()
	do()
}

// deployAtDefault returns the command that deploys a site with a published port at the swarm's default host name.
func deployAtDefault(f *fleet.Fleet) string {
	return deployLocal + f.File(`{x-skep: {site: web}, services: {web: {image: "site:v1", ports: ["8000:80"]}}}`) + " shop"
}

// deployAt returns the command that deploys a site with a host name.
func deployAt(f *fleet.Fleet, host, stack string) string {
	const file = `services: {web: {image: "site:v1", deploy: {labels: {skep.http.host: %s, skep.http.port: "80"}}}}`
	return deployLocal + f.File(fmt.Sprintf(file, host)) + " " + stack
}

func TestAFirstDeployAndStatusNameAClosedFirewall(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		in := behindNAT(f, "203.0.113.1")
		f.Do("m1", "gateway enable --no-acme")
		in.change(func() { in.dropped = []uint16{80, 443} })
		contains(t, f.Do("m1", deployAtDefault(f)), "Stack shop serves", "this computer got no answer", "times out at the ports 80 and 443 of 203.0.113.1", "firewall")

		in.change(func() { in.dropped, in.dials = []uint16{443}, 0 })
		if out := f.Do("m1", deployAtDefault(f)); strings.Contains(out, "From this computer") || in.dials > 0 {
			t.Errorf("a second deploy connects %d times:\n%s", in.dials, out)
		}

		began := time.Now()
		status := f.Do("m1", "status")
		contains(t, status, "the port 443 of 203.0.113.1, while the port 80 is open", "firewall", "does not reach 1 site")
		if strings.Contains(status, "Nothing is wrong") || time.Since(began) > 5*time.Second {
			t.Errorf("after %v:\n%s", time.Since(began), status)
		}
		contains(t, f.Do("m1", "status --format json"), `"Outcome":"timeout"`, `"ClosedPorts":[443]`)

		in.change(func() { in.dropped = []uint16{80} })
		began = time.Now()
		f.Says("Nothing is wrong", "m1", "status")
		if time.Since(began) > time.Second {
			t.Errorf("status has waited %v for a port that visitors do not need", time.Since(began))
		}

		f.Do("m1", "stack rm --detach=false shop")
		contains(t, f.Do("m1", deployAtDefault(f)), "answers with status 200", "local CA", "skep gateway ca", "The port 80 is closed")
	})
}

func TestAFirstDeploySaysWhatItsRequestHasGot(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		in, ca := behindNAT(f, "203.0.113.1"), simca.Start(f, "m1", ninetyDays)
		ca.Resolve("late.internal", func() string { return "" })
		in.network.Roots = ca.Roots
		in.records = map[string]string{
			"good.internal": "203.0.113.1", "late.internal": "203.0.113.1", "old.internal": "198.51.100.7", "www.example.com": "198.51.100.7",
		}
		f.Do("m1", "gateway enable "+ca.Flags)

		for _, c := range []struct {
			stack, host string
			outcome     reach.Outcome
			words       string
		}{
			{"good", "good.internal", reach.Answered, "https://good.internal answers with status 200."},
			{"late", "late.internal", reach.NoCertificate, "no certificate yet"},
			{"none", "none.internal", reach.NoRecord, "Create a record for none.internal with 203.0.113.1"},
			{"old", "old.internal", reach.Elsewhere, "Change the DNS record of old.internal to 203.0.113.1"},
			{"sample", "www.example.com", reach.Elsewhere, "leads to 198.51.100.7"},
		} {
			in.change(func() { in.dials = 0 })
			r := f.Try("m1", deployAt(f, c.host, "--format json "+c.stack))
			var got struct {
				Number      int
				ClientCheck reach.Result
			}
			if err := json.Unmarshal([]byte(r.Out), &got); err != nil || r.Exit != 0 || got.Number != 1 || got.ClientCheck.Outcome != c.outcome {
				t.Errorf("%s: exit code %d, error %v, and %+v", c.host, r.Exit, err, got)
			}
			contains(t, r.Err, c.words)
		}

		if in.dials > 0 {
			t.Error("the deploy has connected to the stranger who has the name of an example")
		}
	})
}

func TestStatusNoticesASiteAtAFormerAddress(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		in := behindNAT(f, "203.0.113.1")
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "stack seal shop")
		f.Do("m1", deployAtDefault(f))
		f.Says("Nothing is wrong", "m1", "status")

		in.change(func() { in.public = "203.0.113.2" })
		f.Do("m1", "node update --label-add skep.public-address=203.0.113.2 m1")
		const repair = "stack set shop --host-name 203.0.113.2"
		contains(t, f.Do("m1", "status"), "https://203.0.113.1 does not lead to the swarm", "skep "+repair)

		f.Do("m1", repair)
		visitors.Await(f, "m1", "https://203.0.113.2/", http.StatusOK)
		f.Says("Nothing is wrong", "m1", "status")
	})
}

func TestAPrivateURLComesWithTheWayToAPublicOne(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		contains(t, f.Do("m1", deployAtDefault(f)), "URL: https://"+f.IP("m1"), "skep node update --label-add skep.public-address=ADDRESS m1")

		behindNAT(f, "203.0.113.1")
		out := f.Do("m1", deployAtDefault(f))
		contains(t, out, "https://203.0.113.1 answers with status 200")
		if strings.Contains(out, "private address") {
			t.Error(out)
		}
	})
}

func TestAServerWithOnlyIPv6GetsAURL(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		behindNAT(f, "2001:db8::1")
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "stack seal shop")
		contains(t, f.Do("m1", deployAtDefault(f)), "URL: https://[2001:db8::1]\n", "https://[2001:db8::1] answers with status 200")

		visitors.Visitor{URL: "https://[2001:db8::1]/", Roots: visitors.LocalCA(f, "m1")}.Await(f, "m1", http.StatusOK)
		if a := visitors.Get(f, "m1", "http://[2001:db8::1]/cart"); a.Header.Get("Location") != "https://[2001:db8::1]/cart" {
			t.Errorf("%v, with the headers %v", a, a.Header)
		}

		f.Do("m1", "node update --label-add skep.public-address=2001:db8::2 m1")
		f.Says("[2001:db8::2] leads to service shop_web", "m1", "stack set shop --host-name 2001:DB8:0::2")
	})
}
