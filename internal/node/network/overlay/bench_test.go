//go:build root

package overlay

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// largePlan returns a network of services with ten tasks each, on this node and others.
func largePlan(services int) *plan {
	p := &plan{net: nodeapi.WantedNetwork{
		ID: "crowd", Name: "crowd", Driver: "overlay", VNI: 0x2000, Port: 4789,
		Subnet: netip.MustParsePrefix("10.32.0.0/16"), Gateway: netip.MustParseAddr("10.32.0.1"),
	}}
	for s := range services {
		id := fmt.Sprint("s", s)
		for i := range 10 {
			p.endpoint(fmt.Sprint(id, ".", i), 1+i%3, fmt.Sprintf("10.32.%d.%d", 1+s, 10+i), id, fmt.Sprint(id, ".", i))
		}
		p.services = append(p.services, nodeapi.VirtualService{
			NetworkID: "crowd", ServiceID: id, Name: id, VIP: netip.MustParseAddr(fmt.Sprintf("10.32.%d.5", 1+s)),
		})
	}
	return p
}

// BenchmarkChange measures removing or restoring one backend in a network of 200 services and 2,000 tasks,
// with 100 of the tasks on this host.
func BenchmarkChange(b *testing.B) {
	l := newLab(b)
	p := largePlan(200)
	h := l.hosts[1]
	start := time.Now()
	if err := h.Apply(context.Background(), true, p.items(1)); err != nil {
		b.Fatal(err)
	}
	b.Logf("first Apply, 2000 tasks: %v", time.Since(start))
	var spent time.Duration
	for i := range 100 {
		ns := fmt.Sprint("skov-b", i)
		l.netns(ns)
		start := time.Now()
		h.attach("crowd", fmt.Sprint("b", i), ns, fmt.Sprintf("10.32.250.%d", 1+i), "eth0", nil)
		spent += time.Since(start)
	}
	b.Logf("Attach with 200 services: %v each", spent/100)
	e := p.endpoints[5]
	for b.Loop() {
		e.Serving = !e.Serving
		if err := h.Apply(context.Background(), false, []nodeapi.Item{endpointItem(e)}); err != nil {
			b.Fatal(err)
		}
	}
	start = time.Now()
	if err := h.Apply(context.Background(), true, p.items(1)); err != nil {
		b.Fatal(err)
	}
	b.Logf("complete Apply that changes nothing: %v", time.Since(start))
}

// BenchmarkOfPlain compares a TCP stream from task to task with one between namespaces on a manually
// configured VXLAN, on the same two hosts.
func BenchmarkOfPlain(b *testing.B) {
	l := newLab(b)
	startApp(l)
	for i := 1; i <= 2; i++ {
		l.plainVXLAN(i)
	}
	compareVariants(b, variant{"plain", l.pipe("skov-p1", "skov-p2", "10.200.0.2:90").burst}, variant{"task", l.pipe("skov-c1", "skov-c2", "10.0.1.12:90").burst})
}

// BenchmarkPublished compares a TCP stream from another host to a task over the overlay with streams to its
// published port, on a node without a task and on the task's node.
func BenchmarkPublished(b *testing.B) {
	l := newLab(b)
	p := ingressPlan()
	port := p.services[0].Ports[0]
	port.PublishedPort, port.TargetPort = 9001, 91
	p.services[0].Ports = append(p.services[0].Ports, port)
	l.assign(p, appPlan())
	other, _ := l.hosts[1].container("t1")
	l.hosts[1].attach("app", "t1", other, "10.0.1.11", "eth0", nil)
	task, gw := l.hosts[2].container("m2")
	l.hosts[2].attach("ingress", "m2", task, "10.0.9.12", "eth0", gw)
	l.hosts[2].attach("app", "t2", task, "10.0.1.12", "eth1", gw)
	compareVariants(b, variant{"task", l.pipeTo(other, "10.0.1.12:90", task, ":90").burst},
		variant{"hop", l.pipeTo("skov-cl1", "10.99.0.1:9001", task, ":91").burst}, variant{"own", l.pipeTo("skov-cl1", "10.99.0.2:8080", task, ":80").burst})
}

// variant is one of the paths that a benchmark compares. burst returns its speed and its CPU seconds per
// unit.
type variant struct {
	name  string
	burst func() (speed, cost float64)
}

// compareVariants compares variants with the first. They alternate every few hundredths of a second in random
// order, so that other load on the machine affects all alike. The medians are stable after a few hundred
// rounds.
func compareVariants(b *testing.B, ways ...variant) {
	speed, cost := make([][]float64, len(ways)), make([][]float64, len(ways))
	for b.Loop() {
		s, c := make([]float64, len(ways)), make([]float64, len(ways))
		for _, i := range rand.Perm(len(ways)) {
			s[i], c[i] = ways[i].burst()
		}
		for i := range ways {
			speed[i] = append(speed[i], s[i]/s[0])
			cost[i] = append(cost[i], c[i]/c[0])
		}
	}
	for i, w := range ways[1:] {
		b.ReportMetric(median(speed[i+1]), w.name+"-speed/"+ways[0].name)
		b.ReportMetric(median(cost[i+1]), w.name+"-CPU/"+ways[0].name)
	}
}

// BenchmarkEncrypted compares a TCP stream between two hosts in a network that WireGuard encrypts
// with one in an unencrypted network.
func BenchmarkEncrypted(b *testing.B) {
	l := newLab(b)
	for _, h := range l.hosts[1:] {
		h.withoutESP()
	}
	sealed := appPlan()
	sealed.net.ID, sealed.net.VNI = "sealed", 0x3000
	sealed.net.Encrypted, sealed.net.HostKeys = true, dataKeys(1, 2, 3)
	for i := range sealed.endpoints {
		sealed.endpoints[i].NetworkID = "sealed"
	}
	sealed.services = nil
	l.assign(appPlan(), sealed)
	for i := 1; i <= 2; i++ {
		for _, net := range []string{"app", "sealed"} {
			name := fmt.Sprint(net, i)
			l.netns("skov-" + name)
			l.hosts[i].attach(net, name, "skov-"+name, fmt.Sprint("10.0.1.1", i), "eth0", nil)
		}
	}
	clear, secret := l.pipe("skov-app1", "skov-app2", "10.0.1.12:90"), l.pipe("skov-sealed1", "skov-sealed2", "10.0.1.12:90")
	var speed, of, cost []float64
	for b.Loop() {
		plain, _ := clear.burst()
		sealed, spent := secret.burst()
		speed = append(speed, sealed*8/1e9)
		of = append(of, sealed/plain)
		cost = append(cost, spent*1e9)
	}
	b.ReportMetric(median(speed), "Gbit/s")
	b.ReportMetric(median(of), "of-clear")
	b.ReportMetric(median(cost), "CPU-s/GB")
}

// BenchmarkVirtualAddress compares a TCP stream to a task with one to its service's virtual IP.
func BenchmarkVirtualAddress(b *testing.B) {
	l := newLab(b)
	startApp(l)
	one := appPlan()
	one.endpoints[0].Serving, one.endpoints[2].Serving = false, false // the service is one task, on host 2
	l.assign(one)
	pipes := func(addr string, firstPort int) (all []*pipe) {
		for i := range *streams {
			all = append(all, l.pipe("skov-c1", "skov-c2", fmt.Sprint(addr, ":", firstPort+i)))
		}
		return all
	}
	compareVariants(b, variant{"task", together(pipes("10.0.1.12", 1000))}, variant{"rules", together(pipes("10.0.1.100", 2000))})
}

var streams = flag.Int("streams", 1, "number of parallel streams in BenchmarkVirtualAddress")

// together returns a burst on several pipes at once.
func together(pipes []*pipe) func() (speed, cost float64) {
	return func() (speed, cost float64) {
		start, spent, sent := time.Now(), cpuTime(), atomic.Int64{}
		var wg sync.WaitGroup
		for _, p := range pipes {
			wg.Go(func() {
				before := p.sent
				p.burst()
				sent.Add(p.sent - before)
			})
		}
		wg.Wait()
		n := float64(sent.Load())
		return n / time.Since(start).Seconds(), (cpuTime() - spent).Seconds() / n
	}
}

// BenchmarkServices compares the rate of new connections to a virtual IP and to a published port on a host
// with 20,000 services, 5,000 of them published, with that on a host with ten.
func BenchmarkServices(b *testing.B) {
	l := newLab(b)
	plans := func(services int) []*plan {
		app, mesh := largePlan(0), ingressPlan()
		app.net.Subnet, mesh.net.Subnet = netip.MustParsePrefix("10.32.0.0/16"), netip.MustParsePrefix("10.0.0.0/16")
		app.endpoint("c1", 1, "10.32.1.1", "clients").endpoint("c3", 3, "10.32.1.3", "clients")
		mesh.endpoints = nil
		port := mesh.services[0].Ports[0]
		mesh.services = nil
		for i := range services {
			id := fmt.Sprint("s", i)
			port.PublishedPort = uint32(10000 + i)
			app.endpoint(id, 2, fmt.Sprintf("10.32.%d.%d", 10+i/250, 1+i%250), id)
			app.services = append(app.services, nodeapi.VirtualService{NetworkID: app.net.ID, ServiceID: id, Name: id,
				VIP: netip.MustParseAddr(fmt.Sprintf("10.32.%d.%d", 100+i/250, 1+i%250))})
			if i >= 5000 {
				continue // a port takes two open files
			}
			mesh.endpoint(id, 2, fmt.Sprintf("10.0.%d.%d", 10+i/250, 1+i%250), id)
			mesh.services = append(mesh.services, nodeapi.VirtualService{NetworkID: mesh.net.ID, ServiceID: id, Name: id,
				Ports: []swarm.PortConfig{port}})
		}
		return []*plan{app, mesh}
	}
	for i, services := range []int{20_000, 10, 10} {
		var items []nodeapi.Item
		for _, p := range plans(services) {
			items = append(items, p.items(i+1)...)
		}
		start := time.Now()
		if err := l.hosts[i+1].Apply(context.Background(), true, items); err != nil {
			b.Fatal(err)
		}
		b.Logf("%d services: applied in %v", services, time.Since(start))
	}
	for net, addr := range map[string]string{"crowd": "10.32.10.1", "ingress": "10.0.10.1"} {
		ns, gw := l.hosts[2].container(net)
		l.hosts[2].attach(net, "s0", ns, addr, "eth0", gw)
		l.sinkTo(ns, ":80", func(int) {})
	}
	clients := map[int]string{}
	for _, i := range []int{1, 3} {
		ns, gw := l.hosts[i].container(fmt.Sprint("c", i))
		l.hosts[i].attach("crowd", fmt.Sprint("c", i), ns, fmt.Sprint("10.32.1.", i), "eth0", gw)
		clients[i] = ns
	}
	for name, at := range map[string][2]func() (speed, cost float64){
		"address": {l.dials(clients[3], "10.32.100.1:80"), l.dials(clients[1], "10.32.100.1:80")},
		"port":    {l.dials("skov-cl1", "10.99.0.3:10000"), l.dials("skov-cl1", "10.99.0.1:10000")},
	} {
		b.Run(name, func(b *testing.B) { compareVariants(b, variant{"ten", at[0]}, variant{"20000", at[1]}) })
	}
}

// dials returns a burst of connections, one after the other, for 40 ms.
func (l *lab) dials(ns, addr string) func() (speed, cost float64) {
	return func() (speed, cost float64) {
		err := l.in(ns, func() error {
			n, start, spent := 0, time.Now(), cpuTime()
			for ; time.Since(start) < 40*time.Millisecond; n++ {
				c, err := net.Dial("tcp4", addr)
				if err != nil {
					return err
				}
				_ = c.(*net.TCPConn).SetLinger(0) // avoid TIME_WAIT
				c.Close()
			}
			speed, cost = float64(n)/time.Since(start).Seconds(), (cpuTime()-spent).Seconds()/float64(n)
			return nil
		})
		if err != nil {
			l.t.Fatal(err)
		}
		return speed, cost
	}
}

// plainVXLAN sets up host i's half of a VXLAN between hosts 1 and 2: a namespace, a veth pair and a bridge.
func (l *lab) plainVXLAN(i int) {
	host, ns := fmt.Sprint("skov-h", i), fmt.Sprint("skov-p", i)
	l.netns(ns)
	for _, args := range []string{
		"link add plainbr mtu 1450 type bridge",
		fmt.Sprintf("link add plainvx mtu 1450 type vxlan id 4242 dstport 4799 local 10.99.0.%d remote 10.99.0.%d", i, 3-i),
		"link set plainvx master plainbr up",
		"link add plainv mtu 1450 type veth peer name eth0 mtu 1450 netns " + ns,
		"link set plainv master plainbr up",
		"link set plainbr up",
	} {
		l.ip(host, args)
	}
	l.ip(ns, fmt.Sprintf("addr add 10.200.0.%d/24 dev eth0", i))
	l.ip(ns, "link set eth0 up")
}

// pipe is a connection to a sink.
type pipe struct {
	net.Conn
	got  atomic.Int64
	more chan struct{} // got has changed; capacity 1
	sent int64
}

func (l *lab) pipe(from, to, addr string) *pipe {
	l.t.Helper()
	return l.pipeTo(from, addr, to, addr[strings.LastIndex(addr, ":"):])
}

// pipeTo is like pipe, but dials another address than the one on which the sink listens.
func (l *lab) pipeTo(from, addr, to, at string) *pipe {
	l.t.Helper()
	p := &pipe{more: make(chan struct{}, 1)}
	l.sinkTo(to, at, func(n int) {
		p.got.Add(int64(n))
		select {
		case p.more <- struct{}{}:
		default:
		}
	})
	l.write(from, "/proc/sys/net/ipv4/tcp_slow_start_after_idle", "0") // it is idle during the other variants' bursts
	if err := l.in(from, func() (err error) { p.Conn, err = net.Dial("tcp4", addr); return }); err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { p.Close() })
	p.burst() // warm up
	return p
}

// burst sends for 40 ms and waits until all data has arrived. It returns bytes per second, and the CPU
// seconds per byte of both ends.
func (p *pipe) burst() (speed, cost float64) {
	buf := make([]byte, 128<<10)
	before, start, spent := p.sent, time.Now(), cpuTime()
	for time.Since(start) < 40*time.Millisecond {
		n, err := p.Write(buf)
		p.sent += int64(n)
		if err != nil {
			return 0, 0 // the figures will show it
		}
	}
	for p.got.Load() < p.sent {
		<-p.more
	}
	n := float64(p.sent - before)
	return n / time.Since(start).Seconds(), (cpuTime() - spent).Seconds() / n
}

func cpuTime() time.Duration {
	var r unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_SELF, &r) // it cannot fail
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}

func median(v []float64) float64 {
	slices.Sort(v)
	return v[len(v)/2]
}

// sinkTo starts a server that discards data and calls got with the size of each read.
func (l *lab) sinkTo(ns, addr string, got func(n int)) {
	var s net.Listener
	if err := l.in(ns, func() (err error) { s, err = net.Listen("tcp4", addr); return }); err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { s.Close() })
	go func() {
		for {
			c, err := s.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				b := make([]byte, 1<<20)
				for {
					n, err := c.Read(b)
					got(n)
					if err != nil {
						return
					}
				}
			}()
		}
	}()
}

// BenchmarkAttach measures attaching and detaching a container in a network of five services.
func BenchmarkAttach(b *testing.B) {
	l := newLab(b)
	h := l.hosts[1]
	if err := h.Apply(context.Background(), true, largePlan(5).items(1)); err != nil {
		b.Fatal(err)
	}
	l.netns("skov-b")
	var in, out time.Duration
	n := 0
	for b.Loop() {
		start := time.Now()
		h.attach("crowd", "b", "skov-b", "10.32.250.1", "eth0", nil)
		in += time.Since(start)
		start = time.Now()
		if err := h.Detach(context.Background(), "crowd", "b"); err != nil {
			b.Fatal(err)
		}
		out += time.Since(start)
		n++
	}
	b.ReportMetric(in.Seconds()*1e3/float64(n), "ms/attach")
	b.ReportMetric(out.Seconds()*1e3/float64(n), "ms/detach")
}
