// Package overlay implements the swarm networks of a host: VXLAN devices and their bridges,
// interfaces of containers, virtual addresses, the routing mesh and the names of services. All of
// it follows from the cluster.Items that managers send. The package does not assign addresses and
// does not make the gateway bridge. Package network calls it.
//
// A new process finds the kernel's state by name and continues with it, so a restart does not
// interrupt traffic: bridges sk-<vni>, VXLAN devices skx-<vni> and skw-<vni>, veths skv<hash>, and the
// nftables tables skep-mesh (on the host) and skep-overlay (in a container's namespace).
//
//	Overlay        the wanted state, and the order in which the kernel follows it
//	  view         one network as it has to be; see model.go
//	  device       its bridge and VXLAN device, and the entries for other nodes
//	  sandbox      a container's namespace with its rules
//	  mesh         published ports
//	  isolation    what tasks may send and receive in the ingress network
//	  senderRules  the hosts that packets are accepted from
//	  hostESP      IPsec for encrypted networks
//	  hostTunnel   WireGuard for encrypted networks, where IPsec is unavailable
//	  savedNames   the names of networks, for the next process
//	  placement    names and ports beside other swarm nodes of the namespace
package overlay

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/vishvananda/netns"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/limit/wakeup"
	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/nft"
	"github.com/skep-dev/skep/internal/node/network/underlay"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Config is what an Overlay needs from the daemon.
type Config struct {
	Health *health.Board
	Log    *slog.Logger
	// Dir must survive a restart of the daemon, and be cleared by a reboot.
	Dir string
	// DataAddr returns this node's address for VXLAN; zero while it is not known.
	DataAddr func() netip.Addr
	// NodeID returns this node's id. If it is nil or returns "", the node is distinguished from
	// others by its address alone, and they do not reach it by WireGuard.
	NodeID func() string
	// NameServers returns the host's name servers. It may be nil.
	NameServers func() []netip.Addr
	// LocalBridges are the host's own bridges, including the tasks' gateway bridge. Their addresses repeat on
	// every node, so their traffic into the mesh is masqueraded with the node's ingress address. A name that
	// ends in * is a prefix.
	LocalBridges []string
	// Links are the host's interfaces. If it is nil, New opens them.
	Links *link.Host
	// Ports are the host's ports, which the mesh shares with containers. If it is nil, New makes
	// a table.
	Ports *hostport.Table
	// Suffix ends the names of the host's tables, and is part of the aliases of interfaces. The
	// first daemon in a network namespace has none.
	Suffix string
	// InUse is called regularly for a service that scales to zero while it has connections through this host. It
	// must not block, and may be nil.
	InUse func(service string)
	// NoRules leaves the host's packet filter alone: there is no routing mesh.
	NoRules bool
	// NoEgressHook makes the Overlay work as on Linux before 5.16, whose nftables has no egress
	// hook. Tests set it.
	NoEgressHook bool
	// NetNS is the path of the host's network namespace; "" is the caller's own.
	NetNS string
}

// Overlay is the swarm's data path on one host. Its methods may be called from
// several goroutines.
type Overlay struct {
	cfg       Config
	log       *slog.Logger
	ns        netns.NsHandle
	links     *link.Host
	place     *placement
	mesh      *mesh
	isolation *isolation
	names     *savedNames

	probing chan struct{} // has an element for each running Probe
	// ioLock is held while the host's part of the data path changes.
	ioLock keylock.Mutex
	// The following belong to the holder of ioLock.
	complete  bool            // a complete set was applied: what is not in the model is not wanted
	dirty     map[string]bool // networks whose kernel state may differ from their view
	sweep     bool            // interfaces of unknown networks have to be removed
	mtus      *pathMTUs
	senders   []*senderRules // one for each family
	wire      *wire          // to the host's netfilter
	rules     uint32         // the generation of the host's rules at the last Repair
	tunnel    *hostTunnel
	esp       *hostESP
	abandoned abandoned

	hook func() bool // whether nftables has an egress hook; it is tried once

	mu        sync.Mutex // guards the following; never held across I/O
	model     model
	views     map[string]*view
	devices   map[string]*device  // changed by the holder of ioLock alone
	sandboxes map[string]*sandbox // by path of the namespace
}

// New makes an Overlay for a host. It changes nothing until Apply or Attach.
func New(cfg Config) (*Overlay, error) {
	ns, err := openHost(cfg.NetNS)
	if err != nil {
		return nil, err
	}
	if cfg.Links == nil {
		if cfg.Links, err = link.On(ns, link.Mark{}); err != nil {
			return nil, errors.Join(err, ns.Close())
		}
	}
	wire, err := dial(ns)
	if err != nil {
		return nil, errors.Join(err, ns.Close())
	}
	wire.zones += cfg.Suffix
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.InUse == nil {
		cfg.InUse = func(string) {}
	}
	if cfg.NodeID == nil {
		cfg.NodeID = func() string { return "" }
	}
	names, err := loadNames(cfg)
	if err != nil {
		wire.close()
		return nil, errors.Join(err, ns.Close())
	}
	place, err := newPlacement(ns, cfg)
	if err != nil {
		wire.close()
		return nil, errors.Join(err, ns.Close())
	}
	o := &Overlay{
		cfg: cfg, log: cfg.Log, ns: ns, links: cfg.Links, place: place, names: names, wire: wire,
		probing:   make(chan struct{}, maxRunning),
		ioLock:    keylock.NewMutex(),
		dirty:     map[string]bool{},
		abandoned: abandoned{},
		mtus:      &pathMTUs{links: cfg.Links, known: map[netip.Addr]int{}},
		model:     model{},
		views:     map[string]*view{},
		devices:   map[string]*device{},
		sandboxes: map[string]*sandbox{},
	}
	o.hook = sync.OnceValue(func() bool { return !cfg.NoEgressHook && hasEgress(ns, firewall.MeshTable+cfg.Suffix+"-try") })
	if cfg.Ports == nil {
		cfg.Ports = hostport.New(ns, false, nil)
	}
	o.esp = newHostESP(ns, cfg, wire)
	o.mesh = newMesh(ns, cfg, wire)
	o.tunnel = &hostTunnel{
		cfg:   underlay.Config{NS: ns, Links: cfg.Links, Log: cfg.Log},
		alias: place.alias + "tunnel",
		key:   &tunnelKey{file: filepath.Join(cfg.Dir, "wireguard.key"), ioLock: keylock.NewMutex()},
	}
	for _, f := range families {
		o.senders = append(o.senders, &senderRules{cfg: cfg, family: f, wire: wire, table: firewall.VXLANTable + cfg.Suffix})
	}
	o.isolation = &isolation{
		cfg: cfg, table: firewall.IngressTable + cfg.Suffix, wanted: o.wantedIsolation, ioLock: keylock.NewMutex(), nft: nft.On(ns),
	}
	return o, nil
}

// EgressHook reports whether the kernel's nftables has an egress hook.
func (o *Overlay) EgressHook() bool { return o.hook() }

func hasEgress(ns netns.NsHandle, table string) bool {
	c := nft.On(ns)
	defer c.Close()
	return c.HasEgress(table)
}

func openHost(path string) (netns.NsHandle, error) {
	if path != "" {
		return netns.GetFromPath(path)
	}
	return namespace.Here()
}

// Close closes sockets and handles. The data path stays as it is, except for WireGuard in this process.
func (o *Overlay) Close() error {
	o.ioLock.Lock()
	defer o.ioLock.Unlock()
	err := o.mesh.ports.release(nil)
	o.mu.Lock()
	sandboxes := slices.Collect(maps.Values(o.sandboxes))
	o.mu.Unlock()
	for _, sb := range sandboxes {
		sb.ioLock.Lock()
		sb.disconnect()
		sb.ioLock.Unlock()
	}
	o.wire.close()
	o.isolation.close()
	o.tunnel.close()
	o.esp.ipsec.Close()
	o.place.close()
	return errors.Join(err, o.ns.Close())
}

// Apply updates the data path to the wanted items: the whole set if complete is set, else the
// changes. Kinds other than network, peer, endpoint and service are ignored. It returns when the
// kernel's state is up to date. What failed is tried again by the next Apply or by Run. Apply is
// idempotent.
func (o *Overlay) Apply(ctx context.Context, complete bool, items []nodeapi.Item) error {
	if err := o.ioLock.LockContext(ctx); err != nil {
		return err
	}
	defer o.ioLock.Unlock()
	o.mu.Lock()
	var touched map[string]bool
	o.model, touched = o.model.apply(complete, items)
	idle := len(o.model) == 0
	o.mu.Unlock()
	if err := o.place.claimNames(); err != nil { // fails if another daemon uses this one's interface names
		if idle { // this node has no networks, so it does not need the names of interfaces
			o.complete = o.complete || complete
			o.names.changed(complete)
			return nil
		}
		return err
	}
	if o.choosePlace() {
		for id := range o.model {
			touched[id] = true
		}
	}
	self := ownNode{node: o.cfg.NodeID(), addr: o.cfg.DataAddr(), offset: o.place.get().Offset}
	o.mu.Lock()
	for id := range touched {
		o.dirty[id] = true
		if n := o.model[id]; n != nil && n.net != nil {
			old := o.views[id]
			v := n.view(old, self)
			o.views[id] = v
			if old != nil {
				o.abandoned.add(v, v.abandonedSince(old))
			}
		} else {
			delete(o.views, id)
		}
	}
	o.mu.Unlock()
	o.names.changed(complete)
	if complete {
		o.complete, o.sweep = true, true
		o.mesh.floats.Reset()
		clear(o.mtus.known)
	}
	return o.reconcile(ctx)
}

// choosePlace separates this node from other swarm nodes of the network namespace before it has
// its first network. It reports whether interfaces and ports change.
func (o *Overlay) choosePlace() bool {
	for _, n := range o.model {
		if n.net == nil {
			continue
		}
		moved, err := o.place.choose(dataPort(n.net))
		if err != nil { // the next Apply tries it again
			o.log.Warn("another swarm node of this network namespace may have the same interfaces", "err", err)
		} else if chosen := o.place.get(); moved && chosen != (place{}) {
			o.log.Info("this node shares its network namespace with another swarm node", "port", dataPort(n.net)+chosen.Offset)
		}
		return moved
	}
	return false
}

// PortOffset returns what this node adds to the swarm's UDP ports; see cluster.Node.PortOffset.
func (o *Overlay) PortOffset() uint16 { return o.place.get().Offset }

// reconcile updates the kernel's state of all dirty networks: first it adds what new connections
// need, then it changes where they lead, then it removes what is no longer used.
func (o *Overlay) reconcile(ctx context.Context) error {
	if len(o.dirty) == 0 && !o.sweep {
		return nil
	}
	var errs []error
	failed := map[string]bool{}
	fail := func(id string, err error) {
		if err != nil {
			failed[id] = true
			errs = append(errs, &nodeapi.NetworkError{ID: id, Err: err})
		}
	}
	views := o.snapshot()
	failAll := func(err error) { // a failure that concerns every network
		if err != nil {
			errs = append(errs, err)
			for id := range o.dirty {
				failed[id] = true
			}
		}
	}
	espErr := o.followESP(views, false)                    // first, since it decides which networks need the tunnel
	failAll(o.followSenders(views, false))                 // accept packets from new hosts
	if err := o.isolation.follow(o.complete); err != nil { // Repair tries it again
		errs = append(errs, err)
	}
	if err := errors.Join(espErr, o.followTunnel(views)); err != nil {
		for id, v := range views {
			if v.net.Encrypted {
				fail(id, err)
			}
		}
	}
	for id := range o.dirty {
		if v := views[id]; v != nil {
			fail(id, o.ensureDevice(v))
		}
	}
	views = o.snapshot() // ensureDevice may have added addresses that are gone
	failAll(o.syncSandboxes(ctx, o.dirty))
	failAll(o.mesh.follow(wantedMesh(views, o.devices, o.place.get()), o.complete))
	for id := range o.dirty {
		if v := views[id]; v != nil {
			fail(id, o.devices[id].dropRemotes(v))
		} else {
			fail(id, o.dropDevice(id))
		}
	}
	failAll(o.followSenders(views, true)) // stop accepting packets from hosts that have left
	if o.sweep {
		if err := o.sweepDevices(views); err != nil {
			errs = append(errs, err)
		} else {
			o.sweep = false
		}
	}
	o.dirty = failed
	o.abandoned.probe(ctx, o.dirty, o.sandboxesOf)
	reportSubnetConflict(o.cfg.Health, views, o.devices)
	return errors.Join(errs...)
}

func (o *Overlay) snapshot() map[string]*view {
	o.mu.Lock()
	defer o.mu.Unlock()
	views := make(map[string]*view, len(o.views))
	for id, v := range o.views {
		views[id] = v
	}
	return views
}

// syncSandboxes updates the rules of all containers in the networks, a few at a time.
func (o *Overlay) syncSandboxes(ctx context.Context, networks map[string]bool) error {
	var group errgroup.Group
	group.SetLimit(max(2, runtime.NumCPU()))
	var mu sync.Mutex
	var errs []error
	for _, sb := range o.sandboxesOf(networks) {
		group.Go(func() error {
			if err := o.syncSandbox(ctx, sb); err != nil {
				mu.Lock()
				errs = append(errs, err)
				mu.Unlock()
			}
			return nil
		})
	}
	_ = group.Wait() // the workers collect their errors themselves
	return errors.Join(errs...)
}

// kernelSubject is the subject of the health condition for errors of Repair.
const kernelSubject = "this node's kernel configuration for the swarm's networks"

// Run checks every few seconds whether other programs removed parts of the data path, and restores
// them. It also tries again what failed and ports that were in use. It returns when ctx ends.
func (o *Overlay) Run(ctx context.Context) error {
	var saving sync.WaitGroup
	defer saving.Wait()
	saving.Go(func() { o.names.run(ctx, o.snapshot, o.cfg.Health) })
	const interval = 3 * time.Second
	tick := wakeup.After(interval)
	var watch <-chan time.Time // nil unless a service with published ports scales to zero
	for round := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-o.mesh.ports.activity.wake:
			watch = o.watchActivity(ctx)
			continue
		case <-watch:
			watch = o.watchActivity(ctx)
			continue
		case <-tick:
			tick = wakeup.After(interval)
			round++
		}
		if err := o.Repair(ctx, round%10 == 0); err == nil { // every tenth round also checks the containers
			o.cfg.Health.Clear(health.DataPath, kernelSubject)
		} else if ctx.Err() == nil {
			o.cfg.Health.Set(health.DataPath, kernelSubject, err.Error())
		}
	}
}

// Repair restores missing parts of the data path. With deep it also checks containers.
func (o *Overlay) Repair(ctx context.Context, deep bool) error {
	if err := o.ioLock.LockContext(ctx); err != nil {
		return err
	}
	defer o.ioLock.Unlock()
	if !o.complete {
		return nil // whether an earlier process left too much is not known yet
	}
	views := o.snapshot()
	for id, v := range views {
		// A valid network is made again if one of its interfaces is missing, or the WireGuard device that it uses is down.
		if checkBuildable(v) == nil && (!o.devices[id].complete() || o.tunnelFor(v) != 0 && !o.tunnel.dev.Up()) {
			o.log.Warn("interfaces of a network are gone, making them again", "network", id)
			o.forgetDevice(id)
			o.dirty[id] = true
		}
	}
	rules, known := o.wire.nft.Generation()
	changed := !known || rules != o.rules
	o.rules = rules
	if changed && o.mesh.flushed() {
		o.log.Warn("routing mesh rules are gone, making them again")
		o.mesh.rules = nil
	}
	for _, r := range o.senders {
		if changed && r.flushed() {
			o.log.Warn("firewall rules for VXLAN packets are gone, making them again")
			r.have = nil
		}
	}
	if changed && o.isolation.flushed() {
		o.log.Warn("firewall rules for the ingress network are gone, making them again")
	}
	if deep {
		o.checkSandboxes(ctx)
		if err := o.checkHidden(views); err != nil {
			return err
		}
	}
	var espErr error
	if deep || o.esp.flushed() {
		espErr = o.followESP(views, true)
	}
	if err := o.reconcile(ctx); err != nil {
		return errors.Join(espErr, err)
	}
	return errors.Join(espErr, o.mesh.follow(wantedMesh(views, o.devices, o.place.get()), o.complete),
		o.followSenders(views, true), o.isolation.follow(o.complete))
}

// LeaveSwarm removes all swarm networks from the host and its containers.
func (o *Overlay) LeaveSwarm(ctx context.Context) error {
	if err := o.ioLock.LockContext(ctx); err != nil {
		return err
	}
	defer o.ioLock.Unlock()
	if err := o.place.claimNames(); errdefs.IsConflict(err) {
		return nil // the networks here are another daemon's
	}
	o.mu.Lock()
	all := make(map[string]bool, len(o.views))
	for id := range o.devices {
		all[id] = true
	}
	o.model, o.views = model{}, map[string]*view{}
	var attached []*attachment
	for _, sb := range o.sandboxes {
		for _, a := range sb.att {
			attached = append(attached, a)
		}
	}
	o.mu.Unlock()
	o.names.changed(true)
	var errs []error
	for _, a := range attached {
		errs = append(errs, o.Detach(ctx, a.network, a.id))
	}
	o.complete, o.dirty, o.sweep = true, all, true
	errs = append(errs, o.reconcile(ctx), o.mesh.remove(), o.esp.remove(), o.tunnel.key.remove(), o.place.leave())
	return errors.Join(errs...)
}

// ignoreMissing returns nil for errors that say that what is to be removed does not exist.
func ignoreMissing(err error) error {
	if link.Missing(err) {
		return nil
	}
	return err
}
