package lease_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/networks/allocate"
	"github.com/skep-dev/skep/internal/manager/networks/lease"
	"github.com/skep-dev/skep/internal/manager/services/gc"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/node/plugin/plugintest"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// swarmOf runs a leader's loops on a store, with an IPAM plugin named "phone".
type swarmOf struct {
	t     *testing.T
	s     *store.Store
	phone *plugintest.Addresses
	dir   string
	mu    sync.Mutex
	index uint64
	stop  func()
}

func newSwarm(t *testing.T, free ...string) *swarmOf {
	g := &swarmOf{t: t, s: store.New(), dir: t.TempDir()}
	g.phone = plugintest.NewIPAM(t, g.dir, "phone", free...)
	g.apply(store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, Format: store.Format}))
	g.lead()
	t.Cleanup(func() { g.stop() })
	return g
}

func (g *swarmOf) propose(_ context.Context, changes ...store.Change) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.index++
	return g.s.Apply(g.index, store.Entry{At: time.Now(), Changes: changes})
}

func (g *swarmOf) apply(changes ...store.Change) {
	g.t.Helper()
	if err := g.propose(context.Background(), changes...); err != nil {
		g.t.Fatal(err)
	}
}

// lead begins a term.
func (g *swarmOf) lead() {
	ctx, cancel := context.WithCancel(context.Background())
	log := slog.New(slog.DiscardHandler)
	var all sync.WaitGroup
	for _, run := range []func(context.Context) error{
		(&allocate.Loop{Store: g.s, Propose: g.propose, Log: log}).Run,
		(&lease.Loop{Store: g.s, Propose: g.propose, Plugins: pluginclient.New(pluginclient.Dirs{Sockets: g.dir}), Log: log}).Run,
		(&gc.Loop{Store: g.s, Propose: g.propose, Log: log}).Run,
	} {
		all.Go(func() {
			if err := run(ctx); err != nil && !errors.Is(err, errs.ErrNotLeader) {
				g.t.Error(err)
			}
		})
	}
	g.stop = func() { cancel(); all.Wait() }
}

func (g *swarmOf) until(what string, done func(v store.View) bool) {
	g.t.Helper()
	wake, stop := g.s.Watch(store.KindNetwork, store.KindTask, store.KindService)
	defer stop()
	late := time.After(20 * time.Second)
	for !done(g.s.View()) {
		select {
		case <-wake:
		case <-time.After(20 * time.Millisecond): // the plugin's state is not in the store
		case <-late:
			for _, n := range g.s.View().Networks() {
				g.t.Logf("%s: %s %q %+v", n.Spec.Name, n.Subnet, n.AllocErr, n.Leased)
			}
			g.t.Fatal("not in time: ", what)
		}
	}
}

func (g *swarmOf) network(name string, with func(*cluster.Network)) {
	g.t.Helper()
	n := &cluster.Network{ID: name, Spec: &swarm.NetworkSpec{Annotations: swarm.Annotations{Name: name},
		IPAMOptions: &swarm.IPAMOptions{Driver: swarm.Driver{Name: "phone"}}}}
	if with != nil {
		with(n)
	}
	g.apply(store.Networks.Create(n))
}

func (g *swarmOf) service(name, network string, tasks int, labels map[string]string) {
	g.t.Helper()
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: name, Labels: labels}}
	spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: network}}
	g.apply(store.Services.Create(&cluster.Service{ID: name, Spec: spec}))
	v := g.s.View().Service(name).SpecVersion
	for i := range tasks {
		g.apply(store.CreateTask(&cluster.Task{ID: fmt.Sprint(name, i), ServiceID: name, SpecVersion: v, Slot: i, Desired: cluster.StateRunning,
			Status: cluster.Status{State: cluster.StateNew}}))
	}
}

// addrs returns the addresses of a network's tasks in order, and "" for a task without one.
func addrs(v store.View, of string) (all []string) {
	for _, t := range v.Tasks() {
		if strings.HasPrefix(t.ID, of) {
			a := ""
			if len(t.Networks) == 1 {
				a = t.Networks[0].Addr.String()
			}
			all = append(all, a)
		}
	}
	slices.Sort(all)
	return all
}

// TestPluginAssignsAddresses checks that the subnet, the gateway, virtual IPs and task addresses come from
// the plugin, also beyond the initial stock, and that all of them are released.
func TestPluginAssignsAddresses(t *testing.T) {
	g := newSwarm(t, "10.236.0.0/24", "10.70.0.0/24")
	g.apply(store.Networks.Create(&cluster.Network{ID: "own", Spec: &swarm.NetworkSpec{Annotations: swarm.Annotations{Name: "own"}}}))
	g.until("the swarm's own network has a subnet", func(v store.View) bool { return v.Network("own").Subnet.IsValid() })
	g.network("far", nil) // the plugin's first offer is the other network's
	g.service("web", "far", 40, nil)
	g.until("all tasks have addresses", func(v store.View) bool { return len(addrs(v, "web")) == 40 && addrs(v, "web")[0] != "" })
	v := g.s.View()
	far := v.Network("far")
	if far.Subnet.String() != "10.70.0.0/24" || far.Gateway.String() != "10.70.0.200" || far.VNI == 0 {
		t.Errorf("%+v", far)
	}
	given := g.phone.Given()
	if spaces, _ := g.phone.Asked(); spaces[0] != "everywhere" || slices.Contains(given, "10.236.0.0/24") {
		t.Errorf("asked for in %v, given %v", spaces, given)
	}
	all := append(addrs(v, "web"), v.Service("web").VIPs[0].Addr.String())
	slices.Sort(all)
	if len(slices.Compact(all)) != 41 {
		t.Errorf("an address is assigned twice: %v", all)
	}
	for _, a := range all {
		if !slices.Contains(given, a) {
			t.Errorf("%s was not assigned by the plugin", a)
		}
	}

	// The next leader knows all addresses, and releases them when the network is removed.
	g.stop()
	g.lead()
	g.apply(store.Services.Delete(v.Service("web")))
	for _, task := range v.Tasks() {
		g.apply(store.SetStatus(task.ID, cluster.Status{State: cluster.StateShutdown}))
	}
	gone := *g.s.View().Network("far")
	gone.PendingDelete = true
	g.apply(store.Networks.Update(&gone))
	g.until("the network is gone", func(v store.View) bool { return v.Network("far") == nil })
	if left := g.phone.Given(); len(left) > 0 {
		t.Errorf("not given back: %v", left)
	}
	if wrong := g.phone.Wrong(); len(wrong) > 0 {
		t.Errorf("given back twice: %v", wrong)
	}
}

// TestChosenAddresses: the plugin is asked for the subnets, gateways and addresses that users
// name. Users see its errors.
func TestChosenAddresses(t *testing.T) {
	g := newSwarm(t)
	g.network("far", func(n *cluster.Network) {
		n.Spec.IPv6Enabled = true
		n.Spec.IPAMOptions.Configs = []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix("10.71.0.0/24"), Gateway: netip.MustParseAddr("10.71.0.254")}}
		n.Reserved = map[string]netip.Addr{"printer": netip.MustParseAddr("10.71.0.7")}
	})
	g.service("web", "far", 0, map[string]string{labels.IP: "10.71.0.9"})
	attach := func(id, addr string) {
		g.apply(store.CreateTask(&cluster.Task{ID: id, Desired: cluster.StateRunning, Status: cluster.Status{State: cluster.StateNew},
			Attach: &cluster.Attach{NetworkID: "far", ContainerID: id, Wanted: netip.MustParseAddr(addr)}}))
	}
	attach("plain", "10.71.0.10")
	g.until("the task has its requested address", func(v store.View) bool { return addrs(v, "plain")[0] == "10.71.0.10" })
	g.until("the service has its requested address", func(v store.View) bool {
		s := v.Service("web")
		return len(s.VIPs) == 1 && s.VIPs[0].Addr.String() == "10.71.0.9"
	})
	attach("late", "10.71.0.7")
	g.until("a task that requests a used address gets an error", func(v store.View) bool {
		return strings.Contains(v.Task("late").Status.Err, "10.71.0.7 is in use")
	})
	far := g.s.View().Network("far")
	if far.Gateway.String() != "10.71.0.254" || !far.Subnets().IPv6().Is6() {
		t.Errorf("%+v", far)
	}
}

// TestPluginIsDown: a network waits for its plugin without delaying other networks.
func TestPluginIsDown(t *testing.T) {
	g := newSwarm(t, "10.70.0.0/24")
	g.phone.Hang(true)
	g.network("far", nil)
	g.network("nowhere", func(n *cluster.Network) { n.Spec.IPAMOptions.Driver.Name = "smoke" })
	g.service("web", "far", 1, nil)
	g.apply(store.Networks.Create(&cluster.Network{ID: "own", Spec: &swarm.NetworkSpec{Annotations: swarm.Annotations{Name: "own"}}}))
	g.service("db", "own", 1, nil)
	g.until("others have addresses", func(v store.View) bool { return addrs(v, "db")[0] != "" })
	g.until("a network with a missing plugin reports an error", func(v store.View) bool {
		return strings.Contains(v.Network("nowhere").AllocErr, `plugin "smoke" not found`)
	})
	g.until("a network with an unresponsive plugin reports an error", func(v store.View) bool {
		return strings.Contains(v.Task("web0").Status.Err, `network far: plugin "phone": Plugin.Activate: no answer within 3s`)
	})
	g.phone.Hang(false)
	g.until("it answers", func(v store.View) bool { return addrs(v, "web")[0] != "" })
}
