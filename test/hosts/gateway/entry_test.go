//go:build root

package gateway

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/dns01"
	"github.com/skep-dev/skep/internal/gateway/certs/acmetest"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestEntryFollowsTheWorkingNodes kills the leader, which holds the floating address, and then orders and renews
// certificates from a CA that connects to the dead server as long as DNS has it.
func TestEntryFollowsTheWorkingNodes(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := fleet.New(t, gatewayHosts...)
	f.Swarm(gatewayHosts, nil)
	leader := f.Leader("manager1")
	rest := slices.DeleteFunc(slices.Clone(gatewayHosts), func(m string) bool { return m == leader })
	m, dead, alive := rest[0], f.IP(leader), f.IP(rest[0])
	float := dead[:strings.LastIndex(dead, ".")] + ".200"
	knot, ca := acmetest.StartKnot(t, f.OwnAddr(m), map[string]string{"a.test": "alias CNAME ns"}), testca.Start(f, m, 0)
	holders := startCloud(f, knot)
	f.Do(m, "secret create tsig", f.File(acmetest.TSIGKey))
	f.Do(m, "secret create token", f.File("very-secret"))

	f.Do(m, "gateway enable --records *.a.test --records-ttl 1s --dns rfc2136 --dns-secret tsig --dns-server "+knot+" "+ca.Flags+
		" --float "+float+" --constraint node.hostname=="+leader)
	f.Says(float+" on "+leader+"\n", m, "gateway update --constraint= --float-image localhost/cloud:1 --float-secret token")
	if wrong := checkRecords(f, knot, "old.a.test", gatewayHosts); wrong != "" {
		t.Fatal(wrong)
	}
	f.Do(m, "service create -d --no-resolve-image --name web --http-host old.a.test --constraint node.hostname=="+m+" skep/whoami")
	old := webclient.Served(f, m, "https://old.a.test/", ca.Issued, http.StatusOK).TLS.PeerCertificates[0]

	for _, name := range []string{"old.a.test", "new.a.test"} {
		ca.Names.Store(name, func() netip.Addr {
			if slices.Contains(acmetest.Addresses(knot, name), dead) {
				return netip.MustParseAddr(dead)
			}
			return netip.MustParseAddr(alive)
		})
	}
	f.Skep("machine", "kill", leader)
	began := time.Now()
	f.Eventually("another node has the address", func() string {
		var status skepapi.GatewayStatus
		err := f.Call(m, "GET", "/skep/gateway", nil, &status)
		if at, _ := holders.Load(float); err != nil || at == leader || len(status.Entry.Floats) != 1 || at != status.Entry.Floats[0].Holder {
			return fmt.Sprintf("the cloud has %v, and the swarm %+v: %v", at, status.Entry, err)
		}
		return fleet.ErrorText(webclient.FromTask(webclient.Request(webclient.New(float, ca.Issued, false, false), "GET", "https://old.a.test/")))
	})
	t.Logf("the address moved after %v", time.Since(began))
	f.Do(m, "gateway rotate")
	f.Do(m, "service update -d --no-resolve-image --http-host-add new.a.test web")
	f.Eventually("DNS has the other nodes", func() string { return checkRecords(f, knot, "old.a.test", rest) })
	t.Logf("the record was removed after %v", time.Since(began))
	f.Prints(m, "gateway status", leader+": it is down")
	webclient.Served(f, m, "https://new.a.test/", ca.Issued, http.StatusOK)
	f.Eventually("the certificate is renewed", func() string {
		if webclient.Served(f, m, "https://old.a.test/", ca.Issued, http.StatusOK).TLS.PeerCertificates[0].Equal(old) {
			return "the old one is served"
		}
		return ""
	})
	t.Logf("both certificates were issued after %v, with %d orders in all", time.Since(began), ca.Orders())

	f.Refused(1, "have a problem", m, "gateway update --float= --records alias.a.test")
	f.Prints(m, "status", "CNAME")
	if r := f.Try(m, "gateway status"); r.Exit != 2 {
		t.Errorf("with a record that cannot be written: %v", r)
	}
	f.Do(m, "gateway update --records a.test --dns localhost/cloud:1 --dns-secret token --dns-resolver "+knot)
	if wrong := checkRecords(f, knot, "a.test", rest); wrong != "" {
		t.Error(wrong)
	}
	f.Eventually("the jobs are removed", func() string { return fleet.Wants(0, strings.Count(f.Do(m, "service ls"), "skep-entry"), "jobs") })
}

func checkRecords(f *fleet.Fleet, knot, name string, machines []string) string {
	got := acmetest.Addresses(knot, name)
	if len(got) != len(machines) || slices.ContainsFunc(machines, func(m string) bool { return !slices.Contains(got, f.IP(m)) }) {
		return fmt.Sprintf("%s has %s, want the addresses of %s", name, got, machines)
	}
	return ""
}

// startCloud starts an API that sets records and assigns addresses, and gives all machines the image localhost/cloud:1,
// which calls it. It returns the names of nodes by floating address.
func startCloud(f *fleet.Fleet, knot string) *sync.Map {
	holders, dir := new(sync.Map), f.T.TempDir()
	zone, _ := dns01.NewRFC2136(knot, acmetest.TSIGKey)
	l, err := net.Listen("tcp", net.JoinHostPort(f.OwnAddr("manager1"), "0"))
	if err != nil {
		f.T.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch args := strings.Fields(string(body)); {
		case strings.HasPrefix(string(body), "/run/secrets/float:very-secret assign "):
			holders.Store(args[2], args[3])
		case strings.HasPrefix(string(body), "/run/secrets/dns:very-secret set a.test. A 1 "):
			var addrs []netip.Addr
			for _, text := range args[5:] {
				addrs = append(addrs, netip.MustParseAddr(text))
			}
			if err := zone.SetAddresses(r.Context(), args[2], addrs, time.Second); err != nil {
				http.Error(w, err.Error(), http.StatusBadGateway)
			}
		default:
			w.WriteHeader(http.StatusForbidden)
		}
	})}
	go func() { _ = server.Serve(l) }()
	f.T.Cleanup(func() { server.Close() })
	fleet.WriteFile(f.T, filepath.Join(dir, "call"), `exec wget -q -O- --post-data "$(grep -H . /run/secrets/*) $*" http://`+l.Addr().String())
	fleet.WriteFile(f.T, filepath.Join(dir, "Dockerfile"), "FROM busybox\nCOPY call /call\nENTRYPOINT [\"sh\", \"/call\"]\n")
	f.Load("busybox", gatewayHosts...)
	for _, m := range gatewayHosts {
		f.Do(m, "image build -q -t localhost/cloud:1", dir)
	}
	return holders
}
