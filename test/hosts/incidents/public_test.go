//go:build root

package incidents

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/gateway/certs/acmetest"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// The public network is a second bridge. It has the last 16 addresses of the fleet's subnet, so that it takes no other
// route from this machine. Node mN has the address N in it.
const floating, spare, outside = 8, 9, 14

func publicAddr(f *fleet.Fleet, n int) string {
	own := f.OwnAddr("m1")
	return own[:strings.LastIndex(own, ".")+1] + strconv.Itoa(240+n)
}

func number(node string) int { return int(node[1] - '0') }

// port returns the name of the public bridge, or of its port for a node.
func port(f *fleet.Fleet, node string) string { return "p" + node + f.Bridge()[len(f.Bridge())-6:] }

// addPublicLinks connects the nodes to the public network, and enables the gateway. m1 holds the floating address.
func (w *swarm) addPublicLinks(f *fleet.Fleet) {
	bridge := port(f, "")
	f.Run("ip", "link", "add", bridge, "up", "type", "bridge")
	f.T.Cleanup(func() { f.Run("ip", "link", "del", bridge) })
	f.Run("ip", "address", "add", publicAddr(f, outside)+"/28", "dev", bridge)
	for _, node := range w.nodes {
		f.Run("ip", "link", "add", port(f, node), "up", "master", bridge, "type", "veth", "peer", "name", "pub0", "netns", strconv.Itoa(f.PID(node)))
		name := port(f, node)
		f.T.Cleanup(func() { f.Exec(nil, "ip", "link", "del", name) }) // it may have gone with its machine
		f.Inside(node, "ip link set pub0 up && ip address add "+publicAddr(f, number(node))+"/28 dev pub0")
		f.Do("m1", "node update --label-add skep.public-address="+publicAddr(f, number(node)), node)
	}
	w.nameServer = acmetest.StartKnot(f.T, publicAddr(f, outside), map[string]string{"a.test": ""})
	f.Do("m1", "secret create tsig", f.File(acmetest.TSIGKey))
	f.Do("m1", "gateway enable --no-acme --records a.test --records-ttl 1s --dns rfc2136 --dns-secret tsig --dns-server "+w.nameServer+
		" --float "+publicAddr(f, floating)+" --constraint node.hostname==m1")
	f.Do("m1", "gateway update --constraint=")
}

func publicLink(node, state string) step {
	return func(s *site) { s.Run("ip", "link", "set", port(s.Fleet, node), state) }
}

func renumber(node string, from, to int) step {
	return func(s *site) {
		s.Inside(node, fmt.Sprintf("ip address del %s/28 dev pub0 && ip address add %s/28 dev pub0", publicAddr(s.Fleet, from), publicAddr(s.Fleet, to)))
	}
}

func recordsLack(node string) step {
	return func(s *site) {
		s.Eventually("the records lack "+node, func() string {
			if got := acmetest.Addresses(s.nameServer, "a.test"); len(got) == 0 || slices.Contains(got, publicAddr(s.Fleet, number(node))) {
				return fmt.Sprint(got)
			}
			return ""
		})
	}
}

// cutReceiver keeps m1 from connecting to the receiver of alerts.
func cutReceiver(s *site) {
	u, _ := url.Parse(s.inbox.URL)
	s.Inside("m1", "nft 'table ip cut { chain out { type filter hook output priority -10; tcp dport "+u.Port()+" reject; }; }'")
}

// keepsAddressWithoutLeader cuts the power of the nodes that do not hold the floating address.
func keepsAddressWithoutLeader(f *fleet.Fleet, s *site) {
	var status skepapi.GatewayStatus
	if err := f.Call("m1", http.MethodGet, "/skep/gateway", nil, &status); err != nil || len(status.Entry.Floats) != 1 {
		f.T.Fatal(status.Entry, err)
	}
	holder := status.Entry.Floats[0].Holder
	f.Do("m1", "service create --no-resolve-image --name alone --http-host alone.test --http-tls off --constraint node.hostname=="+holder+" skep/whoami")
	for _, node := range slices.DeleteFunc(slices.Clone(s.nodes), func(n string) bool { return n == holder }) {
		f.Skep("machine", "kill", node)
	}
	browser := webclient.New(publicAddr(f, floating), nil, false, false)
	for end := time.Now().Add(90 * time.Second); time.Now().Before(end); time.Sleep(visitInterval) {
		if err := webclient.FromTask(webclient.Request(browser, http.MethodGet, "http://alone.test/")); err != nil {
			f.T.Fatal(err)
		}
	}
}
