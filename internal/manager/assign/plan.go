// Package assign computes what each node must know: its tasks with everything that they need, and
// the other nodes and endpoints in its networks. The result is a function of the store. Package
// dispatch sends it.
package assign

import (
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sort"
	"strconv"

	"github.com/fxamacker/cbor/v2"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Item is the encoded form of a nodeapi.Item. If Body is nil, the node deletes the item.
type Item struct {
	_    struct{} `cbor:",toarray"`
	Kind nodeapi.ItemKind
	ID   string
	Body cbor.RawMessage
	mark mark // only on the leader
}

// isDeletion reports whether the node deletes the item.
func (it *Item) isDeletion() bool { return len(it.Body) == 0 || string(it.Body) == "\xf6" } // CBOR's null

// Planner computes the items of every node from the store. Items that the nodes of a network have
// in common (peers, endpoints and services) are kept once. A pass only looks at what has changed
// since the last one. Planner reads no clock and does no I/O.
type Planner struct {
	encode         func(any) ([]byte, error)
	pass           uint64
	last           store.View          // of the last pass
	nets           map[string]*itemSet // by network, allHosts, allGateways or allSeals: items for all of its nodes
	nodes          map[string]*itemSet // by node: items for this node only
	nodesByNetwork map[string]map[string]bool
	networksByNode map[string][]string // sorted
	held           map[string]bool     // nodes with a task whose stop is delayed
}

// New returns a planner without state. encode encodes the content of an item.
func New(encode func(any) ([]byte, error)) *Planner {
	return &Planner{
		encode: encode,
		nets:   map[string]*itemSet{}, nodes: map[string]*itemSet{},
		nodesByNetwork: map[string]map[string]bool{}, networksByNode: map[string][]string{},
	}
}

// Plan updates the items from v. hold is called for every serving task that should stop, and
// reports whether its node must not stop it yet.
func (p *Planner) Plan(v store.View, hold func(*cluster.Task) bool) error {
	p.pass++
	w := &planning{Planner: p, v: v, todo: p.since(v)}
	p.last, p.held = v, map[string]bool{}
	for _, s := range store.Secrets.List(v) {
		if len(s.Registries()) > 0 {
			w.registries = append(w.registries, s)
		}
	}
	// These keys are not networks. hosts, gateway and seals compute their items.
	delete(w.todo.nets, allHosts)
	delete(w.todo.nets, allGateways)
	delete(w.todo.nets, allSeals)
	for id := range w.todo.nets {
		w.members(id)
	}
	for id := range w.todo.nets {
		w.network(id)
	}
	if w.todo.hosts && v.Cluster() != nil {
		w.hosts()
	}
	w.gateway()
	if w.todo.seals {
		w.seals()
	}
	for _, id := range slices.Sorted(maps.Keys(w.todo.nodes)) {
		w.node(id, hold)
	}
	if w.err != nil {
		p.last = store.View{} // compute everything again
	}
	return w.err
}

// Pass returns the number of the last pass.
func (p *Planner) Pass() uint64 { return p.pass }

// Networks returns the networks of a node, sorted.
func (p *Planner) Networks(node string) []string { return p.networksByNode[node] }

// planning is one pass of the planner.
type planning struct {
	*Planner
	v    store.View
	todo changed
	// registries has the secrets with certificates of registries, which every node gets.
	registries []*cluster.Secret
	err        error
}

// members updates the nodes of a network in nodesByNetwork: those with active tasks in it, and for the ingress network
// all nodes with an address in it. It adds the nodes that have joined or left to w.todo.
func (w *planning) members(id string) {
	current := map[string]bool{}
	if n := w.v.Network(id); n != nil && usable(n) {
		if n.Spec.Ingress {
			for _, node := range w.v.Nodes() {
				if node.Addrs[id].IsValid() {
					current[node.ID] = true
				}
			}
		}
		for _, t := range w.v.TasksIn(id) {
			if attachmentIndex(t, id) >= 0 && t.Status.State >= cluster.StateAssigned && !t.Status.State.Terminal() && w.v.Node(t.NodeID) != nil {
				current[t.NodeID] = true
			}
		}
	}
	previous := w.nodesByNetwork[id]
	for node := range previous {
		if !current[node] {
			w.todo.nodes[node] = true
		}
	}
	for node := range current {
		if !previous[node] {
			w.todo.nodes[node] = true
		}
	}
	if w.nodesByNetwork[id] = current; len(current) == 0 {
		delete(w.nodesByNetwork, id)
	}
}

// attachmentIndex returns the index of a task's attachment to a network, or -1.
func attachmentIndex(t *cluster.Task, network string) int {
	return slices.IndexFunc(t.Networks, func(a cluster.Attachment) bool { return a.NetworkID == network })
}

// usable reports whether nodes can create the network: it has its subnet, or it is no overlay network and needs none
// from the swarm.
func usable(n *cluster.Network) bool { return n.Subnet.IsValid() || !n.Overlay() }

// network computes the items for all nodes of a network.
func (w *planning) network(id string) {
	n, nodes := w.v.Network(id), w.nodesByNetwork[id]
	if n == nil || len(nodes) == 0 || !n.Overlay() {
		delete(w.nets, id)
		return
	}
	set := w.set(w.nets, n.ID)
	for id := range nodes {
		node := w.v.Node(id)
		addr := node.Addrs[n.ID]
		var esp, wireGuard []byte
		if n.Encrypted() {
			esp, wireGuard = node.ESP, node.WireGuard
		}
		put(set, key{nodeapi.ItemPeer, n.ID + "/" + id}, peerInputs{node.DataAddr, node.PortOffset, addr, string(esp), string(wireGuard)}, w.body(func() any {
			return &nodeapi.Peer{NetworkID: n.ID, NodeID: id, DataAddr: node.DataAddr, PortOffset: node.PortOffset,
				NodeAddr: addr, ESP: esp, WireGuard: wireGuard}
		}))
	}
	for _, t := range w.v.TasksIn(n.ID) {
		w.endpoint(set, n, t)
	}
	for _, s := range w.v.Services() {
		w.service(set, n, s)
	}
	set.sweep()
}

// allHosts is the key in Planner.nets of the underlay, the WireGuard mesh of which every node is a member.
const allHosts = "hosts"

// hosts computes the items of the underlay, if the swarm has one.
func (w *planning) hosts() {
	if on, _ := cluster.Underlay(w.v.Cluster().Spec); !on {
		return
	}
	set := w.set(w.nets, allHosts)
	for _, n := range w.v.Nodes() {
		if n.Tunnel.Key == "" {
			continue // it has not connected yet
		}
		// Managers that are ready and not behind NAT, so that they have an endpoint, relay between hosts behind NAT.
		h := &nodeapi.Host{Tunnel: n.Tunnel, Addr: n.DataAddr,
			Relay: n.Manager != nil && n.Tunnel.Endpoint.IsValid() && n.Status.State == swarm.NodeStateReady}
		put(set, key{nodeapi.ItemHost, n.ID}, hostInputs(*h), w.body(func() any { return h }))
	}
	set.sweep()
}

// endpoint adds a task's endpoint in n.
func (w *planning) endpoint(set *itemSet, n *cluster.Network, t *cluster.Task) {
	node := w.v.Node(t.NodeID)
	if node == nil || t.Status.State < cluster.StateAssigned || t.Status.State.Terminal() {
		return
	}
	i := attachmentIndex(t, n.ID)
	if i < 0 || !t.Networks[i].Addr.IsValid() {
		return
	}
	attachment, svc := t.Networks[i], w.v.Service(t.ServiceID)
	// With DNSRR and a fixed address (labels.IP), a task that should stop passes its address to its successor. Only the
	// successor gets an endpoint then.
	if svc != nil && t.Desired > cluster.StateRunning && cluster.DNSRR(svc.Spec) && svc.Spec.Labels[labels.IP] != "" && w.addressReused(t, attachment) {
		return
	}
	var version uint64
	if svc != nil {
		version = svc.SpecVersion
	}
	serving := w.serves(t, node)
	named := svc != nil && !n.Spec.Ingress
	unready := named && !serving && t.Active() && !node.Down()
	started := t.Status.State == cluster.StateStarting && t.Status.PID != 0 || t.Status.Serving && t.Unchecked
	fallback := unready && started && svc.Spec.Labels[cluster.LabelStack] != "" &&
		!w.v.Cluster().LoadsDump(svc.ID)
	in := endpointInputs{t.DesiredVersion, version, node.DataAddr, node.PortOffset, node.Hostname(), serving, unready, fallback,
		node.Lost(), w.stackOf(svc)}
	put(set, key{nodeapi.ItemEndpoint, n.ID + "/" + t.ID}, in, w.body(func() any {
		e := &nodeapi.Endpoint{
			NetworkID: n.ID, TaskID: t.ID, NodeID: t.NodeID, DataAddr: node.DataAddr, Addr: attachment.Addr,
			ServiceID: t.ServiceID, Serving: serving, Unready: unready, Fallback: fallback, PortOffset: node.PortOffset,
			Lost: in.lost,
		}
		if store.IsGuest(w.v, t, n) {
			return e
		}
		if named {
			e.Hostname = w.hostname(n, svc, t)
			e.Stack = in.stack
		}
		if svc != nil {
			e.Names = append(e.Names, t.Name(svc.Spec.Name))
			if n.Spec.Ingress && route.Wanted(svc.Spec.Labels) {
				e.RoutedPorts = routedPorts(svc.Spec)
			}
		}
		// attachment.Aliases are names of the service, not of the task; see service.
		if t.Attach != nil {
			e.Names = append(e.Names, t.Attach.Names...)
		}
		return e
	}))
}

// stackOf returns the stack of a service, which may be nil. The job of a hook or one-off command has no label of a stack,
// and counts as part of the service that it is for.
func (w *planning) stackOf(s *cluster.Service) string {
	if s != nil && s.HookOf != nil {
		s = w.v.Service(s.HookOf.Service)
	}
	if s == nil {
		return ""
	}

	return s.Spec.Labels[cluster.LabelStack]
}

// maxDNSName is the length of the longest name that a query can have.
const maxDNSName = 253

// hostname returns the hostname of a task if it is a DNS name in n, or "". A job that runs a command of a service has that
// service's hostname, but must not get its connections.
func (w *planning) hostname(n *cluster.Network, svc *cluster.Service, t *cluster.Task) string {
	version := w.v.SpecOf(t.ServiceID, t.SpecVersion)
	if version == nil || version.Spec.TaskTemplate.ContainerSpec == nil || svc.HookOf != nil {
		return ""
	}
	name := cluster.ExpandForTask(version.Spec.TaskTemplate.ContainerSpec.Hostname, svc, t, w.v.Node(t.NodeID))
	if name == "" || len(name) > maxDNSName || cluster.AuthorOf(version.Spec.Labels).HostnameSpoofs(name, n.Spec.Labels) {
		return ""
	}
	return name
}

// addressReused reports whether a task of t's service that should run and has not ended has the address of attachment.
func (w *planning) addressReused(t *cluster.Task, attachment cluster.Attachment) bool {
	return slices.ContainsFunc(w.v.TasksOf(t.ServiceID), func(other *cluster.Task) bool {
		i := attachmentIndex(other, attachment.NetworkID)
		return other.Desired <= cluster.StateRunning && !other.Status.State.Terminal() && i >= 0 && other.Networks[i].Addr == attachment.Addr
	})
}

// serves reports whether load balancers may send new connections to a task: it is running and
// healthy, should keep running, its node is not down, and it does not wait for its dump.
func (w *planning) serves(t *cluster.Task, node *cluster.Node) bool {
	return t.Serves() && t.Status.State == cluster.StateRunning &&
		t.Desired <= cluster.StateRunning && node.Status.State != swarm.NodeStateDown && !w.v.Cluster().LoadsDump(t.ServiceID)
}

// service adds the names and the virtual address of a service in n.
func (w *planning) service(set *itemSet, n *cluster.Network, s *cluster.Service) {
	i := slices.IndexFunc(s.VIPs, func(v cluster.VIP) bool { return v.NetworkID == n.ID })
	if i < 0 {
		return
	}
	kind := nodeapi.ItemService
	if n.Spec.Ingress {
		kind = nodeapi.ServiceKind(s.Publishing)
	}
	put(set, key{kind, n.ID + "/" + s.ID}, objectInputs{s.Version}, w.body(func() any {
		vs := &nodeapi.VirtualService{NetworkID: n.ID, ServiceID: s.ID, Name: s.Spec.Name, VIP: s.VIPs[i].Addr}
		options := s.Options()
		vs.Share, vs.BySource = options.Weight, options.Affinity
		if n.Spec.Ingress {
			vs.Publishing, vs.Idle = s.Publishing, cluster.IdleTime(options)
			for _, port := range s.Ports {
				if !cluster.HostPort(port) {
					vs.Ports = append(vs.Ports, port)
				}
			}
			return vs
		}
		vs.Stack = s.Spec.Labels[cluster.LabelStack]
		for _, a := range s.Spec.TaskTemplate.Networks {
			if a.Target == n.ID || a.Target == n.Spec.Name {
				vs.Aliases = append(vs.Aliases, a.Aliases...)
			}
		}
		return vs
	}))
}

// node computes the items for one node: its tasks, what they need, and its networks.
func (w *planning) node(id string, hold func(*cluster.Task) bool) {
	node := w.v.Node(id)
	if node == nil {
		delete(w.nodes, id)
		delete(w.networksByNode, id)
		return
	}
	set := w.set(w.nodes, node.ID)
	var networks []string
	for _, n := range w.v.Networks() {
		if !w.nodesByNetwork[n.ID][node.ID] {
			continue
		}
		networks = append(networks, n.ID)
		addr, port := node.Addrs[n.ID], w.dataPort()
		in := networkInputs{version: n.Version, port: port, addr: addr, esp: string(espIn(n, node))}
		if floats := floatsIn(n, node); len(floats) > 0 {
			in.floats = fmt.Sprint(floats)
		}
		keys := w.keysOf(n)
		if len(keys) > 0 {
			in.newestKey = keys[len(keys)-1].ID
		}
		put(set, key{nodeapi.ItemNetwork, n.ID}, in, w.body(func() any {
			wn := wantedNetwork(n, addr, port)
			wn.HostKeys, wn.ESP = hostKeys(keys), espIn(n, node)
			wn.Floats = floatsIn(n, node)
			return wn
		}))
	}
	if w.nets[allHosts] != nil {
		networks = append(networks, allHosts)
	}
	if w.nets[allSeals] != nil {
		networks = append(networks, allSeals)
	}
	if w.runsGateway(node.ID) {
		networks = append(networks, allGateways)
	}
	sort.Strings(networks)
	w.networksByNode[node.ID] = networks
	for _, t := range w.v.TasksOn(node.ID) {
		if t.Status.State < cluster.StateAssigned || t.Attach != nil {
			continue // not decided yet, or not a task of the agent
		}
		w.task(set, t, hold)
		if attachmentIndex(t, network.NetworkNone) >= 0 { // the swarm has no object for this network
			put(set, key{nodeapi.ItemNetwork, network.NetworkNone}, networkInputs{}, w.body(func() any {
				return &nodeapi.WantedNetwork{ID: network.NetworkNone, Name: network.NetworkNone, Driver: "null"}
			}))
		}
	}
	for _, s := range w.registries {
		w.secret(set, s)
	}
	set.sweep()
}

// espIn returns the IPsec key of a node for the peers in a network.
func espIn(n *cluster.Network, node *cluster.Node) []byte {
	if !n.Encrypted() {
		return nil
	}
	return node.ESP
}

// floatsIn returns the floating addresses of a node. They belong to the ingress network.
func floatsIn(n *cluster.Network, node *cluster.Node) []netip.Prefix {
	if !n.Spec.Ingress || n.PendingDelete {
		return nil
	}
	return node.Floats
}

// keysOf returns the swarm's data keys if n is encrypted.
func (w *planning) keysOf(n *cluster.Network) []cluster.DataKey {
	if c := w.v.Cluster(); c != nil && n.Encrypted() {
		return c.DataKeys
	}
	return nil
}

// hostKeys derives the keys that nodes get from those of the swarm.
func hostKeys(keys []cluster.DataKey) (own []cluster.DataKey) {
	for _, k := range keys {
		// Key only fails if the requested length is too large for the hash.
		key, err := hkdf.Key(sha256.New, k.Key, nil, "skep overlay ", 32)
		if err == nil {
			own = append(own, cluster.DataKey{ID: k.ID, At: k.At, Key: key})
		}
	}
	return own
}

func (w *planning) dataPort() uint32 {
	if c := w.v.Cluster(); c != nil && c.DataPathPort != 0 {
		return c.DataPathPort
	}
	return cluster.DefaultDataPort
}

func wantedNetwork(n *cluster.Network, addr netip.Addr, port uint32) *nodeapi.WantedNetwork {
	wn := &nodeapi.WantedNetwork{
		ID: n.ID, Name: n.Spec.Name, Driver: n.Driver(), Subnet: n.Subnet, Gateway: n.Gateway, More: n.More,
		VNI: n.VNI, Port: port, Ingress: n.Spec.Ingress, Internal: n.Spec.Internal,
		Attachable: n.Spec.Attachable, Labels: n.Spec.Labels, NodeAddr: addr, Removed: n.PendingDelete,
	}
	if from := n.Spec.ConfigFrom; from != nil && !n.Overlay() {
		wn.ConfigFrom = from.Network
	} else if n.HostMade() {
		wn.ConfigFrom = nodeapi.FromNothing
	}
	if d := n.Spec.DriverConfiguration; d != nil {
		wn.Options = d.Options
		wn.Encrypted = n.Encrypted()
		wn.MTU, _ = strconv.Atoi(d.Options["com.docker.network.driver.mtu"])
	}
	if n.HostMade() && n.Spec.IPv6Enabled { // the host reads it with the other options
		wn.Options = maps.Clone(wn.Options)
		if wn.Options == nil {
			wn.Options = map[string]string{}
		}
		wn.Options["com.docker.network.enable_ipv6"] = "true"
	}
	return wn
}

// task adds a task with its secrets and configs.
func (w *planning) task(set *itemSet, t *cluster.Task, hold func(*cluster.Task) bool) {
	spec := w.v.SpecOf(t.ServiceID, t.SpecVersion)
	if spec == nil {
		return
	}
	// The stop of a task can be delayed while load balancers may still send connections to it: it should stop, but still
	// runs and serves in a network. Its node is then told to keep it running.
	held := t.Desired > cluster.StateRunning && t.Status.State == cluster.StateRunning &&
		t.Serves() && len(t.Networks) > 0 && hold(t)
	if held {
		w.held[t.NodeID] = true
	}
	svc, c := w.v.Service(t.ServiceID), w.v.Cluster()
	in := taskInputs{desired: t.DesiredVersion, held: held, resumes: t.Desired == cluster.StateShutdown && slot.MayResume(w.v, t)}
	in.overdue, in.takesOver = slot.Overdue(w.v, t), w.takesOver(svc, t)
	var data nodeapi.WantedData
	if svc != nil && !t.Status.State.Terminal() {
		if data = slot.DataOf(w.v, t); len(data.Volumes) > 0 || data.Anonymous || data.Databases {
			in.data = fmt.Sprint(data)
		}
		in.exclusive = cluster.StartsFirst(svc.Spec) && !slot.MayOverlap(w.v, t)
	}
	if in.resumes || in.takesOver { // these also end with a change of another task, which need not be on this node
		w.held[t.NodeID] = true
	}
	if svc != nil {
		in.service, in.auth = svc.SpecVersion, svc.AuthOf(t.SpecVersion)
	}
	if c != nil {
		in.cluster = c.Version
	}
	if w.nets[allSeals] != nil {
		in.seal = sealedStackOf(w.v, spec)
	}
	in.noLinkLocal = closesLinkLocal(w.v, svc)
	put(set, key{nodeapi.ItemTask, t.ID}, in, w.body(func() any {
		wt := wantedTask(t, spec, svc, c)
		if svc != nil && w.v.RoutedIn(svc.Spec) != nil {
			wt.TCPPorts = append(wt.TCPPorts, routedPorts(svc.Spec)...)
			wt.TakesOver = in.takesOver
		}
		wt.Data, wt.StartsFirst, wt.Seal, wt.Overdue = data, wt.StartsFirst && !in.exclusive, in.seal, in.overdue
		wt.NoLinkLocal = in.noLinkLocal && !asksForLinkLocal(wt.Spec)
		wt.Offline = c.InDrill() && !wt.IsGateway()
		wt.Spec = withGatewayGrace(svc, t, wt.Spec)
		if in.seal != "" {
			wt.Spec = withSealedGrace(wt.Spec)
		}
		if held || in.resumes {
			wt.Desired, wt.Stopping = cluster.StateRunning, !in.resumes
		}
		return wt
	}))
	if cs := spec.Spec.TaskTemplate.ContainerSpec; cs != nil && (t.Active() || in.resumes) {
		w.payloads(set, cs)
		w.volumes(set, t)
	}
}

func wantedTask(t *cluster.Task, spec *cluster.ServiceSpecVersion, svc *cluster.Service, c *cluster.Cluster) *nodeapi.WantedTask {
	current := spec.Spec
	if svc != nil {
		current = svc.Spec
	}
	wt := &nodeapi.WantedTask{
		ID: t.ID, Name: t.Name(current.Name), ServiceID: t.ServiceID, ServiceName: current.Name,
		ServiceLabels: current.Labels, Slot: t.Number(), NodeID: t.NodeID, Desired: t.Desired,
		Spec: taskSpec(spec.Spec, current), Networks: t.Networks, Generic: t.Generic, Volumes: t.Volumes,
		ServiceRemoved: svc == nil, StartsFirst: cluster.StartsFirst(current),
	}
	wt.SecretEnv, wt.Links, wt.Author = spec.Options().SecretEnv, spec.Options().Link, cluster.AuthorOf(spec.Spec.Labels)
	if e := spec.Spec.EndpointSpec; e != nil {
		for _, p := range e.Ports {
			if cluster.HostPort(p) {
				wt.HostPorts = append(wt.HostPorts, p)
			}
			if p.Protocol == network.TCP || p.Protocol == "" {
				wt.TCPPorts = append(wt.TCPPorts, p.TargetPort)
			}
		}
	}
	if len(wt.HostPorts) > 0 {
		wt.Publishing, _ = cluster.PublishingIn(spec.Options())
	}
	if c != nil && c.Spec != nil {
		wt.LogDriver = c.Spec.TaskDefaults.LogDriver
	}
	if svc != nil {
		wt.RegistryAuth = svc.AuthOf(t.SpecVersion)
	}
	return wt
}

// taskSpec returns the template of a task's own spec, with the stop grace period that applies to it now.
func taskSpec(own, current *swarm.ServiceSpec) *swarm.TaskSpec {
	period, c := cluster.StopGracePeriod(own, current), own.TaskTemplate.ContainerSpec
	if c == nil || c.StopGracePeriod == period {
		return &own.TaskTemplate
	}
	template, container := own.TaskTemplate, *c
	template.ContainerSpec, container.StopGracePeriod = &container, period
	return &template
}

// set returns the item set with an id, which it creates if necessary, and starts this pass in it.
func (w *planning) set(in map[string]*itemSet, id string) *itemSet {
	s := in[id]
	if s == nil {
		s = &itemSet{items: map[key]*setItem{}}
		in[id] = s
	}
	s.pass = w.pass
	return s
}

// body returns a function that encodes a value. put calls it only if the inputs have changed.
func (w *planning) body(value func() any) func() []byte {
	return func() []byte {
		b, err := w.encode(value())
		if err != nil {
			w.err = err
			return nil
		}
		return b
	}
}
