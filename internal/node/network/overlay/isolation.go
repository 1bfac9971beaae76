package overlay

import (
	"bytes"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/nft"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// isolation keeps the tasks in the ingress network apart: a task exchanges frames only with nodes, and only under its
// own addresses. The rules are at the host's bridge, because packet sockets bypass those in the task's namespace.
// The chain "closed" of the mesh keeps nodes from routing between tasks.
type isolation struct {
	cfg   Config
	table string
	// wanted returns the wanted elements, or nil if the node is in no ingress network.
	wanted func() isolationElements
	// ioLock guards the following. It is not Overlay.ioLock, for which a starting task must not wait.
	ioLock      keylock.Mutex
	nft         *nft.Conn
	have        isolationElements // in the kernel; nil if they are not known, empty if there is no table
	unsupported bool              // the kernel has no nftables for bridges
}

// The names of the sets.
const (
	nodeMACs  = "nodes"
	taskPorts = "ports"    // the bridge ports of tasks
	sources4  = "sources"  // port, MAC address and IP address
	sources6  = "sources6" // the same for IPv6
)

func isolationSets(t *nft.Table) map[string]*nft.Set {
	return map[string]*nft.Set{
		nodeMACs:  t.Set(nodeMACs, nft.SourceMAC),
		taskPorts: t.Set(taskPorts, nft.IifName),
		sources4:  t.SetOf(nft.IP4, sources4, nft.IifName, nft.SourceMAC, nft.Source),
		sources6:  t.SetOf(nft.IP6, sources6, nft.IifName, nft.SourceMAC, nft.Source),
	}
}

// isolationElements are the elements of all sets.
type isolationElements map[isolationElement]bool

type isolationElement struct{ set, key string }

// port returns the name of the bridge port that an element is about, or "".
func (e isolationElement) port() string {
	if e.set == nodeMACs || len(e.key) < unix.IFNAMSIZ {
		return ""
	}
	return string(bytes.TrimRight([]byte(e.key[:unix.IFNAMSIZ]), "\x00"))
}

// wantedIsolation derives the elements from the ingress network and the tasks that are attached to it.
func (o *Overlay) wantedIsolation() isolationElements {
	o.mu.Lock()
	defer o.mu.Unlock()
	var want isolationElements
	for id, v := range o.views {
		if !v.net.Ingress {
			continue
		}
		if want == nil { // there may be two ingress networks: a removed one and its successor
			want = isolationElements{}
		}
		want.addNode(v.net.NodeAddr)
		for _, p := range v.peers {
			want.addNode(p.NodeAddr)
		}
		for _, sb := range o.sandboxes {
			if a := sb.att[id]; a != nil {
				want.addTask(LinkName(id, a.id), a.addr, v.subnets.IPv6For(a.addr))
			}
		}
	}
	return want
}

func (all isolationElements) addNode(a netip.Addr) {
	if a.Is4() {
		all[isolationElement{nodeMACs, string(link.MACFor(a))}] = true
	}
}

// addTask adds a task's port and addresses. If the network has no IPv6, six is zero.
func (all isolationElements) addTask(port string, four, six netip.Addr) {
	mac := link.MACFor(four)
	sender := string(nft.IfKey(port)) + string(nft.MACKey(mac))
	all[isolationElement{taskPorts, string(nft.IfKey(port))}] = true
	all[isolationElement{sources4, sender + string(four.AsSlice())}] = true
	if six.IsValid() {
		linkLocal := []byte{0xfe, 0x80, 8: mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]} // RFC 4291, appendix A
		all[isolationElement{sources6, sender + string(six.AsSlice())}] = true
		all[isolationElement{sources6, sender + string(linkLocal)}] = true
	}
}

// follow updates the rules. Until the wanted state is complete, it does not remove the table of an earlier process.
func (r *isolation) follow(complete bool) error {
	if r.cfg.NoRules {
		return nil
	}
	r.ioLock.Lock()
	defer r.ioLock.Unlock()
	var err error
	switch want := r.wanted(); {
	case want != nil && !r.unsupported:
		err = r.change(want)
	case want == nil && complete:
		err = r.remove()
	}
	if err != nil {
		r.have = nil
		return fmt.Errorf("isolation of tasks in the ingress network: %w", err)
	}
	return nil
}

// change updates the sets to want. If the kernel's elements are not known or there is no table, it writes the whole
// table.
func (r *isolation) change(want isolationElements) error {
	sets := isolationSets(nft.TableOf(nft.Bridge, r.table))
	previous, rebuild := r.have, len(r.have) == 0
	if rebuild {
		if !r.supported() {
			return nil
		}
		var err error
		if previous, err = r.read(sets); err != nil {
			return err
		}
	}
	// A port stays filtered as long as it exists, also before its task is adopted and while it is detached.
	for e := range previous {
		if !want[e] && e.port() != "" {
			if _, err := r.cfg.Links.LinkByName(e.port()); !link.Missing(err) {
				want[e] = true
			}
		}
	}
	if !rebuild && maps.Equal(previous, want) {
		return nil
	}
	b := r.nft.Batch()
	if rebuild {
		installIsolation(b, b.RecreateTable(nft.Bridge, r.table), sets)
		previous = nil
	}
	for name, set := range sets {
		b.Del(set, previous.without(want, name)...)
		b.Add(set, want.without(previous, name)...)
	}
	r.have = want
	return b.Commit()
}

// without returns the elements of a set that others does not have.
func (all isolationElements) without(others isolationElements, set string) (elements []nft.Element) {
	for e := range all {
		if e.set == set && !others[e] {
			elements = append(elements, nft.Element{Key: []byte(e.key)})
		}
	}
	return elements
}

const ingressTasksSubject = "tasks in the ingress network"

// supported reports whether the kernel can filter bridged frames, and warns if it cannot.
func (r *isolation) supported() bool {
	if r.unsupported = r.nft.LacksBridgeFamily(r.table + "-try"); r.unsupported {
		r.cfg.Health.Set(health.NotIsolated, ingressTasksSubject, "this kernel has no nftables for bridges (CONFIG_NF_TABLES_BRIDGE)")
	}
	return !r.unsupported
}

// read returns the elements that the kernel has.
func (r *isolation) read(sets map[string]*nft.Set) (isolationElements, error) {
	have := isolationElements{}
	if r.nft.Rules(nft.Bridge, r.table, "from-task") <= 0 {
		return have, nil // the table is missing or was flushed
	}
	for name, set := range sets {
		keys, err := r.nft.Keys(set)
		if err != nil {
			return nil, err
		}
		for _, key := range keys {
			have[isolationElement{name, string(key)}] = true
		}
	}
	return have, nil
}

// solicitedNodes are the multicast addresses of neighbour solicitations (RFC 4291).
var solicitedNodes = netip.MustParsePrefix("ff02::1:ff00:0/104")

func installIsolation(b *nft.Batch, t *nft.Table, sets map[string]*nft.Set) {
	for _, name := range slices.Sorted(maps.Keys(sets)) {
		b.Set(sets[name])
	}
	nodes, ports, four, six := sets[nodeMACs], sets[taskPorts], sets[sources4], sets[sources6]
	toNode, ipv6 := nft.In(nodes, nft.DestinationMAC), nft.EtherType(unix.ETH_P_IPV6)
	// The bridge learns a frame's source after this hook.
	from := b.BaseChain(t, "from-task", nft.BridgePrerouting)
	b.Rule(from, nft.NotIn(ports), nft.Accept())
	b.Rule(from, nft.EtherType(unix.ETH_P_IP), nft.In(four), toNode, nft.Accept())
	b.Rule(from, ipv6, nft.Advertises(), nft.NotIn(six, nft.IifName, nft.SourceMAC, nft.Advertised), nft.Drop())
	b.Rule(from, ipv6, nft.In(six), toNode, nft.Accept())
	b.Rule(from, ipv6, nft.In(six), nft.Within(nft.Dest, solicitedNodes), nft.Solicits(), nft.Accept())
	b.Rule(from, nft.EtherType(unix.ETH_P_ARP), nft.In(four, nft.IifName, nft.SourceMAC, nft.Sender),
		nft.In(four, nft.IifName, nft.SenderMAC, nft.Sender), nft.Accept())
	b.Rule(from, nft.Drop())
	// This drops the ARP requests and solicitations of other tasks, and what tasks on nodes without these rules send.
	b.Rule(b.BaseChain(t, "to-task", nft.Forward), nft.NotIn(nodes), nft.In(ports, nft.OifName), nft.Drop())
}

// remove removes the rules, also those of an earlier process.
func (r *isolation) remove() error {
	r.cfg.Health.Clear(health.NotIsolated, ingressTasksSubject)
	r.unsupported = false
	if r.have != nil && len(r.have) == 0 {
		return nil // it is known that there is no table
	}
	r.have = isolationElements{}
	if !r.nft.Has(nft.Bridge, r.table) {
		return nil
	}
	b := r.nft.Batch()
	b.DeleteTable(nft.Bridge, r.table)
	return b.Commit()
}

// flushed reports whether another program removed the rules, or they cannot be read. If so, the next follow writes them again.
func (r *isolation) flushed() bool {
	r.ioLock.Lock()
	defer r.ioLock.Unlock()
	if len(r.have) == 0 || r.nft.Rules(nft.Bridge, r.table, "from-task") > 0 {
		return false
	}
	r.have = nil
	return true
}

func (r *isolation) close() {
	r.ioLock.Lock()
	defer r.ioLock.Unlock()
	r.nft.Close()
}
