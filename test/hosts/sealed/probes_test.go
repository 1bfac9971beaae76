//go:build root

package sealed

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// The router of cloud.Run has every address outside of the fleet, so no packet leaves the test's namespaces.
const (
	borderInternet    = "203.0.113.10"
	borderPrivate     = "192.168.77.7"
	borderManaged     = "192.168.78.7"
	borderManagedName = "db.example.com"
	borderNameServer  = "10.9.0.2"
	borderPort        = "7000" // of all listeners: on the router, on the nodes and in tasks
	borderHTTPD       = "httpd -f -p " + borderPort + " -h /etc"
)

// borderPublic has a public address for each node, beside the private one that it advertises.
var borderPublic = map[string]string{"m1": "198.51.100.11", "w1": "198.51.100.12"}

// borderAddresses is a command that prints the addresses of a container.
const borderAddresses = `ip -4 -o addr | awk -F '[ /]+' '$2 != "lo" {print $4}'`

// borderProbe is a shell command for busybox that succeeds if it reaches something.
type borderProbe struct {
	name, command string
	open          bool // for a sealed stack; all are open for others
}

func borderConnect(host, port string) string {
	return fmt.Sprintf("nc -w 20 %s %s -e true", host, port)
}

// borderSwarm is a swarm of m1 and w1 with a gateway, and with the stack blog, which is not sealed.
type borderSwarm struct {
	*fleet.Fleet
	blog   string        // the container of blog_web, on w1
	probes []borderProbe // for tasks and build steps on any node
}

// newBorderSwarm must be called inside cloud.Run.
func newBorderSwarm(t *testing.T) *borderSwarm {
	f := cloud.NewFleet(t, "m1", "w1")
	startBorderRouter(f)
	f.Load("busybox", "m1", "w1")
	for node, public := range borderPublic {
		f.Inside(node, fmt.Sprintf("set -e; echo nameserver %s >/etc/resolv.conf; ip addr add %s/24 dev eth0", borderNameServer, public))
		f.Do(node, "run -d --stop-timeout 0 --network host busybox:1 "+borderHTTPD)
	}
	f.Do("m1", "swarm init --advertise-addr "+f.IP("m1"))
	f.Do("w1", "swarm join --advertise-addr "+f.IP("w1")+" --token "+f.Do("m1", "swarm join-token -q worker")+" "+f.IP("m1")+":2377")
	f.Do("m1", "gateway enable --no-acme --https explicit")
	f.Do("m1", "network create -d overlay --label com.docker.stack.namespace=blog blog_net")
	f.Do("m1", borderService("blog", "web", "w1")+borderRoute("blog")+"-p 8081:"+borderPort+" busybox:1 "+borderHTTPD)
	s := &borderSwarm{Fleet: f, blog: f.Container(f.Running("m1", "blog_web", 1)[0])}
	s.listProbes()
	return s
}

// borderService returns the beginning of a command that creates a service of a stack on a node.
func borderService(stack, name, node string) string {
	return fmt.Sprintf("%s--name %s_%s --label com.docker.stack.namespace=%[2]s --network %[2]s_net --constraint node.hostname==%[4]s ",
		fleet.CreateQuiet, stack, name, node)
}

// borderRoute returns the flags of a service that the gateway serves by plain HTTP as STACK.example.com.
func borderRoute(stack string) string {
	return fmt.Sprintf("--label traefik.enable=true --label traefik.http.routers.%[1]s_web.rule=Host(`%[1]s.example.com`) ", stack)
}

// startBorderRouter starts a web server at all of the router's addresses, and a name server that has borderInternet for www.example.com
// and borderManaged for borderManagedName.
func startBorderRouter(f *fleet.Fleet) {
	f.Run("ip", "addr", "add", borderNameServer, "dev", "lo")
	web, err := net.Listen("tcp4", ":"+borderPort)
	if err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(func() { web.Close() })
	go http.Serve(web, http.NotFoundHandler())
	names, err := net.ListenPacket("udp4", borderNameServer+":53")
	if err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(func() { names.Close() })
	addrs := map[string]string{"www.example.com.": borderInternet, borderManagedName + ".": borderManaged}
	go dns.ActivateAndServe(nil, names, dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		reply := new(dns.Msg).SetReply(q)
		if name := q.Question[0].Name; addrs[name] == "" {
			reply.Rcode = dns.RcodeNameError
		} else if q.Question[0].Qtype == dns.TypeA {
			reply.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.ParseIP(addrs[name])}}
		}
		w.WriteMsg(reply)
	}))
}

func (s *borderSwarm) listProbes() {
	add := func(open bool, name, command string) { s.probes = append(s.probes, borderProbe{name, command, open}) }
	add(true, "the internet", borderConnect(borderInternet, borderPort))
	add(true, "a public name", borderConnect("www.example.com", borderPort))
	for _, a := range []string{borderPrivate, "10.9.9.9", "172.31.9.9", "100.64.9.9"} {
		add(false, "private "+a, borderConnect(a, borderPort))
	}
	add(false, "the swarm's port", borderConnect(s.IP("m1"), "2377"))
	add(false, "the bridge's gateway", borderConnect(`$(ip route | awk '/^default/ {print $3}')`, borderPort))
	for node, public := range borderPublic {
		for _, a := range []string{s.IP(node), public} {
			add(false, node+" at "+a, borderConnect(a, borderPort))
			add(false, "a published port at "+a, borderConnect(a, "8081"))
			add(true, "the gateway at "+a, "wget -q -O /dev/null --header 'Host: blog.example.com' http://"+a+"/hostname")
		}
	}
	// Its overlay, the ingress network and the gateway bridge.
	for a := range strings.FieldsSeq(s.Do("w1", "exec "+s.blog+" sh -c", borderAddresses)) {
		add(false, "another stack's task at "+a, borderConnect(a, borderPort))
	}
}

// borderScript returns one line for the shell that prints the result of each probe. A connection must be refused, not time out.
func borderScript(probes []borderProbe) string {
	script := `probe() { if out=$(eval "$2" 2>&1); then echo "$1: open."; else case $out in *refused*) out=refused;; esac; echo "$1: $out."; fi; }`
	quote := func(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
	for _, p := range probes {
		script += "; probe " + quote(p.name) + " " + quote(p.command)
	}
	return script
}

// borderComplaint returns "" if the output of borderScript is as expected in a sealed stack, or outside of one.
func borderComplaint(probes []borderProbe, output string, sealed bool) string {
	var missing []string
	for _, p := range probes {
		want := p.name + ": open."
		if sealed && !p.open {
			want = p.name + ": refused."
		}
		if !strings.Contains(output, want) {
			missing = append(missing, want)
		}
	}
	if len(missing) == 0 {
		return ""
	}
	return fmt.Sprintf("no %q in:\n%s", missing, output)
}
