package overlay

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// maxPlaces is how many swarm nodes one network namespace can have.
const maxPlaces = cluster.MaxPortOffset/cluster.PortStep + 1

// place separates the interfaces and UDP ports of the swarm nodes that share a network
// namespace. The zero place has the plain names and the swarm's own ports.
type place struct {
	Number int    // suffix of the names of interfaces; 0 means no suffix
	Offset uint16 // cluster.Node.PortOffset
}

// linkNames are the names of a network's interfaces.
type linkNames struct{ bridge, vxlan, inner string }

func (p place) links(vni uint32) linkNames {
	names := linkNames{fmt.Sprintf("sk-%06x", vni), fmt.Sprintf("skx-%06x", vni), fmt.Sprintf("skw-%06x", vni)}
	if p.Number > 0 {
		names.bridge += fmt.Sprint("-", p.Number)
		names.vxlan += fmt.Sprint("-", p.Number)
		names.inner += fmt.Sprint("-", p.Number)
	}
	return names
}

// tunnel returns the name of the WireGuard interface. It begins like those of bridges, which firewalld trusts.
func (p place) tunnel() string {
	if p.Number > 0 {
		return fmt.Sprint("sk-wg-", p.Number)
	}
	return "sk-wg"
}

// numberOf returns the Number in an interface's name.
func numberOf(name string) int {
	parts := strings.Split(name, "-")
	if len(parts) != 3 {
		return 0
	}
	n, err := strconv.Atoi(parts[2])
	if err != nil {
		return 0
	}
	return n
}

// placement chooses the node's place. The place is kept in a file until the host boots,
// because interfaces outlive the daemon.
type placement struct {
	ns      netns.NsHandle
	links   *link.Host
	alias   string // begins the aliases of this node's interfaces
	plain   bool   // this daemon has the plain names of tables
	file    string
	current atomic.Pointer[place] // nil: not chosen yet
	// claims are abstract sockets, which other daemons of the namespace see. They belong to
	// the holder of Overlay.ioLock. A process without any has not chosen its place yet.
	claims []net.Listener
	names  net.Listener // claims the names of interfaces; see claimNames
}

// newPlacement reads the place that an earlier process had.
func newPlacement(ns netns.NsHandle, cfg Config) (*placement, error) {
	p := &placement{ns: ns, links: cfg.Links, alias: aliasPrefix(cfg.Suffix), plain: cfg.Suffix == "", file: filepath.Join(cfg.Dir, "place")}
	b, err := os.ReadFile(p.file)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	var was place
	if err == nil {
		err = json.Unmarshal(b, &was)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.file, err)
	}
	p.current.Store(&was)
	return p, nil
}

// get returns the node's place.
func (p *placement) get() place {
	if current := p.current.Load(); current != nil {
		return *current
	}
	return place{}
}

// chosen reports whether this process or an earlier one has chosen the place.
func (p *placement) chosen() bool { return p.current.Load() != nil }

// choose takes a place that no other node of the namespace has, if none was taken yet. port
// is the swarm's UDP port. It reports whether the place is another than before.
func (p *placement) choose(port uint16) (changed bool, err error) {
	if p.claims != nil {
		return false, nil
	}
	others, own, err := p.neighbours()
	if err != nil {
		return false, err
	}
	was, next := p.get(), place{}
	next.Number, err = p.claim(was.Number, func(n int) string {
		// The daemon with the plain names keeps a number or port that it has, even if another node has it too.
		if others.numbers[n] && !(p.plain && own.numbers[n]) {
			return ""
		}
		return fmt.Sprint("@skep-overlay-", n)
	})
	if err != nil {
		return false, err
	}
	steps, err := p.claim(int(was.Offset)/cluster.PortStep, func(n int) string {
		at := int(port) + n*cluster.PortStep
		if others.receivesNear(at) && !(p.plain && own.receivesNear(at)) {
			return ""
		}
		return fmt.Sprint("@skep-vxlan-", at)
	})
	if err != nil {
		p.unclaim()
		return false, err
	}
	next.Offset = uint16(steps * cluster.PortStep)
	p.current.Store(&next)
	return next != was, p.save(next)
}

func (p *placement) save(chosen place) error {
	b, err := json.Marshal(chosen)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(p.file), 0o700)
	}
	if err == nil {
		err = atomicfile.WriteFile(p.file, b)
	}
	return err
}

// claim takes the number before if it is free, and otherwise the first free one. name returns the socket that claims a
// number, or "" if the number is taken.
func (p *placement) claim(before int, name func(int) string) (int, error) {
	for i := -1; i < maxPlaces; i++ {
		n := i
		if i < 0 {
			n = before
		}
		socket := name(n)
		if socket == "" {
			continue
		}
		var l net.Listener
		err := namespace.Do(p.ns, func() (err error) { l, err = net.Listen("unix", socket); return err })
		if errors.Is(err, unix.EADDRINUSE) {
			continue
		}
		if err == nil {
			p.claims = append(p.claims, l)
		}
		return n, err
	}
	return 0, errs.Unavailablef("this network namespace has %d swarm nodes already", maxPlaces)
}

// claimNames returns an error if another daemon of the namespace has networks under the names of this
// one. Daemons tell each other apart by their nftables tables, which those with --iptables=false lack.
func (p *placement) claimNames() error {
	if p.names != nil {
		return nil
	}
	taken, err := p.links.PluggedByOthers(p.alias)
	if err != nil {
		return err
	}
	if !taken {
		err = namespace.Do(p.ns, func() (err error) { p.names, err = net.Listen("unix", "@"+p.alias+"names"); return err })
	}
	if taken || errors.Is(err, unix.EADDRINUSE) {
		return errs.Conflictf("another daemon on this host has networks of a swarm, and one of the two runs with --iptables=false: " +
			"start both without this option, or one of them in its own network namespace")
	}
	return err
}

// close lets other daemons take the place, unless this node has interfaces there.
func (p *placement) close() {
	p.unclaim()
	if p.names != nil {
		_ = p.names.Close()
		p.names = nil
	}
}

func (p *placement) unclaim() {
	for _, l := range p.claims {
		_ = l.Close()
	}
	p.claims = nil
}

// leave gives the place up. The node's interfaces are gone.
func (p *placement) leave() error {
	p.close()
	p.current.Store(nil)
	return ignoreMissing(os.Remove(p.file))
}

// occupancy has the place numbers and UDP ports that the interfaces of swarm nodes use.
type occupancy struct {
	numbers map[int]bool
	ports   []int // for unencrypted VXLAN
}

// receivesNear reports whether a node that receives VXLAN at port would clash with one of the nodes in n. Each node uses
// UDP ports from its VXLAN port up to that port plus espDistance.
func (n occupancy) receivesNear(port int) bool {
	return slices.ContainsFunc(n.ports, func(p int) bool { return p-port <= espDistance && port-p <= espDistance })
}

// neighbours returns what other nodes of the namespace occupy, also those whose daemon does
// not run, and what this one does.
func (p *placement) neighbours() (others, own occupancy, err error) {
	others.numbers, own.numbers = map[int]bool{}, map[int]bool{}
	all, err := p.links.LinkList()
	if err != nil {
		return others, own, err
	}
	for _, l := range all {
		if !isOverlay(l) {
			continue
		}
		of := &others
		if strings.HasPrefix(l.Attrs().Alias, p.alias) {
			of = &own
		}
		of.numbers[numberOf(l.Attrs().Name)] = true
		if vx, ok := l.(*netlink.Vxlan); ok {
			port := vx.Port
			if vx.PortLow == port { // only the device for IPsec has a fixed source port; see device.connect
				port -= espDistance
			}
			of.ports = append(of.ports, port)
		}
	}
	return others, own, nil
}

// hides reports whether the host must have no address in an ingress network, because another swarm's
// node in the namespace has one in the same subnet: the host can reach only one of the two networks.
// The node that has its address first keeps it. If both have one, since they started at the same time,
// the one with the lower Number keeps it.
func (p *placement) hides(v *view) (bool, error) {
	if !v.net.Ingress || !v.net.NodeAddr.IsValid() {
		return false, nil
	}
	all, err := p.links.LinkList()
	if err != nil {
		return false, err
	}
	first, own := maxPlaces, false // the lowest Number of the other nodes; whether this node has an address
	for _, l := range all {
		alias := l.Attrs().Alias
		mine := alias == p.alias+v.net.ID
		// Skip this node's other networks, and the same network on other nodes of this swarm.
		if !isOverlay(l) || !mine && (strings.HasPrefix(alias, p.alias) || strings.HasSuffix(alias, " "+v.net.ID)) {
			continue
		}
		addrs, err := p.links.AddrList(l, unix.AF_INET)
		if err != nil {
			return false, err
		}
		for _, a := range addrs {
			have := link.ToPrefix(a.IPNet).Masked()
			if !slices.ContainsFunc(v.subnets, func(sub cluster.Subnet) bool { return have.Overlaps(sub.Prefix) }) {
				continue
			}
			if own = own || mine; !mine {
				first = min(first, numberOf(l.Attrs().Name))
			}
		}
	}
	// Another node has an address in the subnet, and this node has none yet or has the higher Number.
	return first < maxPlaces && (!own || first < p.get().Number), nil
}

// aliasPrefix begins the aliases of the interfaces of the daemon whose tables have a suffix;
// the network's id follows.
func aliasPrefix(suffix string) string { return "skep" + suffix + " overlay " }

// isOverlay reports whether an interface belongs to a swarm network of any daemon.
func isOverlay(l netlink.Link) bool {
	return strings.HasPrefix(l.Attrs().Alias, "skep") && strings.Contains(l.Attrs().Alias, " overlay ")
}
