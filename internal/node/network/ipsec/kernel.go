package ipsec

import (
	"cmp"
	"crypto/ecdh"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/fnv"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/node/network/link"
)

// maxStateAge is the age after which states that are no longer wanted are deleted, because their keys are gone.
const maxStateAge = 40 * time.Hour

// window is the size of the replay window.
const window = 4096

var errNoESP = errors.New("the kernel has no ESP")

// Host manages the IPsec states and policies of a host. Its methods may be called from several goroutines.
type Host struct {
	ns     netns.NsHandle
	suffix string
	file   string // has the host's own key
	mark   int    // of skep's states and policies

	mu        sync.Mutex       // guards the following
	probed    bool             // whether the kernel has ESP was tested
	kernel    *link.Handle     // nil if it is not open
	own       *ecdh.PrivateKey // nil if the kernel has no ESP
	installed map[state]bool   // skep's states in the kernel at the last check
}

// New returns the Host of the namespace ns, which must stay open as long as it is used. dir is deleted by a
// reboot. suffix distinguishes the daemons of a host.
func New(ns netns.NsHandle, dir, suffix string) *Host {
	h := fnv.New32a()
	_, _ = h.Write([]byte("skep" + suffix))
	return &Host{ns: ns, suffix: suffix, file: filepath.Join(dir, "esp.key"), mark: int(h.Sum32() >> 1)}
}

// Close closes the netlink socket. States and policies stay.
func (h *Host) Close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.kernel != nil {
		h.kernel.Close()
	}
	h.probed, h.kernel, h.own = true, nil, nil
}

// Key returns the public key from which other hosts derive the keys for ESP to this host. It is nil if the
// kernel has no ESP for the family of self.
func (h *Host) Key(self netip.Addr) ([]byte, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.ensureProbed(self); err != nil || h.own == nil {
		return nil, err
	}
	return h.own.PublicKey().Bytes(), nil
}

// ensureProbed tests once whether the kernel has ESP, and loads the host's key.
func (h *Host) ensureProbed(self netip.Addr) (err error) {
	if h.probed {
		return nil
	}
	if h.kernel == nil {
		if h.kernel, err = link.NewHandle(h.ns, unix.NETLINK_XFRM); err != nil {
			h.probed = true
			return nil // the kernel has no XFRM, so h.own stays nil
		}
	}
	// A state for the test, which is never used. The kernel loads its modules for it.
	loopback := netip.IPv6Loopback()
	if !self.Is6() {
		loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	trial := h.entry(state{loopback, loopback, 1 << 8}, stateKey{}) // 256 is the lowest SPI that is not reserved
	if err := h.kernel.XfrmStateAdd(trial); err != nil && !errors.Is(err, unix.EEXIST) {
		h.probed = true
		return nil // the kernel has no ESP, so h.own stays nil
	}
	if err := h.kernel.XfrmStateDel(trial); err != nil {
		return fmt.Errorf("IPsec states: %w", err)
	}
	existing, err := h.states()
	if err != nil {
		return err
	}
	if err := h.load(len(existing) > 0); err != nil {
		return fmt.Errorf("this host's key for IPsec: %w", err)
	}
	h.probed = true
	return nil
}

// load reads the host's key. If the kernel has no states with it (used is false), load creates a new one: the sequence
// numbers would start again, and other hosts would drop the packets as replays.
func (h *Host) load(used bool) error {
	if b, err := os.ReadFile(h.file); err == nil && used {
		if h.own, err = ecdh.X25519().NewPrivateKey(b); err == nil {
			return nil
		}
	}
	return h.renew()
}

// renew replaces the host's key by a new one and stores it.
func (h *Host) renew() (err error) {
	if h.own, err = ecdh.X25519().GenerateKey(rand.Reader); err != nil {
		return err
	}
	h.installed = nil
	if err := os.MkdirAll(filepath.Dir(h.file), 0o700); err != nil {
		return err
	}
	return atomicfile.WriteFile(h.file, h.own.Bytes())
}

// Guard adds policies that allow only encrypted packets between the VXLAN port self and the same port of
// other hosts.
func (h *Host) Guard(self netip.AddrPort) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.ensureProbed(self.Addr()); err != nil || h.own == nil {
		return cmp.Or(err, errNoESP)
	}
	if err := h.setPolicies(self); err != nil {
		return fmt.Errorf("IPsec policies: %w", err)
	}
	return nil
}

// Emptied reports whether another program has deleted the policies of Guard.
func (h *Host) Emptied() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.own == nil {
		return false
	}
	ours, err := h.ownPolicies()
	return err == nil && len(ours) == 0
}

// Set updates the states for packets between self and its peers. keys are the swarm's, oldest first.
func (h *Host) Set(self netip.Addr, peers []Peer, keys []cluster.DataKey) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.ensureProbed(self); err != nil || h.own == nil {
		return cmp.Or(err, errNoESP)
	}
	existing, err := h.states()
	if err != nil {
		return err
	}
	for s := range h.installed {
		if _, ok := existing[s]; !ok {
			// Another program has flushed the states. Their sequence numbers start again, which needs a new key; see load.
			if err := h.renew(); err != nil {
				return err
			}
			break
		}
	}
	want, err := plan(self, h.own, peers, keys)
	if err != nil {
		return err
	}
	h.installed = map[state]bool{}
	var errs []error
	for s, key := range want {
		if _, ok := existing[s]; !ok {
			if err := h.kernel.XfrmStateAdd(h.entry(s, key)); err != nil {
				errs = append(errs, fmt.Errorf("IPsec from %s to %s: %w", s.src, s.dst, err))
				continue
			}
		}
		h.installed[s] = true
	}
	for s, have := range existing {
		if _, ok := want[s]; !ok && time.Since(time.Unix(int64(have.Statistics.AddTime), 0)) > maxStateAge {
			errs = append(errs, ignoreMissing(h.kernel.XfrmStateDel(&have)))
		}
	}
	return errors.Join(errs...)
}

// entry returns a state for netlink.
func (h *Host) entry(s state, key stateKey) *netlink.XfrmState {
	return &netlink.XfrmState{
		Src: s.src.AsSlice(), Dst: s.dst.AsSlice(), Spi: int(s.spi), Reqid: h.mark,
		Proto: netlink.XFRM_PROTO_ESP, Mode: netlink.XFRM_MODE_TRANSPORT,
		ESN: true, ReplayWindow: window,
		Aead: &netlink.XfrmStateAlgo{Name: "rfc4106(gcm(aes))", Key: key[:], ICVLen: 128},
	}
}

// states returns skep's states in the kernel.
func (h *Host) states() (map[state]netlink.XfrmState, error) {
	all, err := h.kernel.XfrmStateList(netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("IPsec states: %w", err)
	}
	ours := map[state]netlink.XfrmState{}
	for _, s := range all {
		if s.Reqid == h.mark {
			ours[state{address(s.Src), address(s.Dst), uint32(s.Spi)}] = s
		}
	}
	return ours, nil
}

func address(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

// policies returns the policies for packets between the port of self and the same port of other hosts.
// VXLAN devices of encrypted networks also send from that port, so that other traffic to it is not
// affected.
func (h *Host) policies(self netip.AddrPort) []netlink.XfrmPolicy {
	any, port := netip.IPv4Unspecified(), int(self.Port())
	if self.Addr().Is6() {
		any = netip.IPv6Unspecified()
	}
	out := netlink.XfrmPolicy{
		Dir: netlink.XFRM_DIR_OUT, Src: network(self.Addr(), self.Addr().BitLen()), Dst: network(any, 0),
		Proto: unix.IPPROTO_UDP, SrcPort: port, DstPort: port,
		Tmpls: []netlink.XfrmPolicyTmpl{{Src: any.AsSlice(), Dst: any.AsSlice(), Reqid: h.mark,
			Proto: netlink.XFRM_PROTO_ESP, Mode: netlink.XFRM_MODE_TRANSPORT}},
	}
	in := out
	in.Dir, in.Src, in.Dst, in.SrcPort = netlink.XFRM_DIR_IN, out.Dst, out.Src, 0
	return []netlink.XfrmPolicy{out, in}
}

func network(a netip.Addr, bits int) *net.IPNet {
	return &net.IPNet{IP: a.AsSlice(), Mask: net.CIDRMask(bits, a.BitLen())}
}

func (h *Host) setPolicies(self netip.AddrPort) error {
	ours, err := h.ownPolicies()
	if err != nil {
		return err
	}
	want := h.policies(self)
	for _, p := range want {
		if !slices.ContainsFunc(ours, func(have netlink.XfrmPolicy) bool { return same(&have, &p) }) {
			if err := h.kernel.XfrmPolicyAdd(&p); err != nil {
				return err
			}
		}
	}
	for _, have := range ours {
		if !slices.ContainsFunc(want, func(p netlink.XfrmPolicy) bool { return same(&have, &p) }) {
			if err := ignoreMissing(h.kernel.XfrmPolicyDel(&have)); err != nil {
				return err
			}
		}
	}
	return nil
}

func same(a, b *netlink.XfrmPolicy) bool {
	return a.Dir == b.Dir && a.SrcPort == b.SrcPort && a.DstPort == b.DstPort &&
		a.Src.String() == b.Src.String() && a.Dst.String() == b.Dst.String()
}

func (h *Host) ownPolicies() (ours []netlink.XfrmPolicy, err error) {
	for _, family := range []int{unix.AF_INET, unix.AF_INET6} {
		all, err := h.kernel.XfrmPolicyList(family)
		if err != nil {
			return nil, err
		}
		for _, p := range all {
			if len(p.Tmpls) == 1 && p.Tmpls[0].Reqid == h.mark {
				ours = append(ours, p)
			}
		}
	}
	return ours, nil
}

// Clear deletes skep's states and policies and replaces the host's key.
func (h *Host) Clear() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.kernel == nil {
		return Clear(h.ns, h.suffix)
	}
	err := h.clear()
	if h.own != nil {
		err = errors.Join(err, h.renew())
	}
	return err
}

// Clear deletes the states and policies of a daemon that does not exist any more.
func Clear(ns netns.NsHandle, suffix string) error {
	k, err := link.NewHandle(ns, unix.NETLINK_XFRM)
	if err != nil {
		return nil // the kernel has no XFRM
	}
	defer k.Close()
	h := New(ns, "", suffix)
	h.kernel = k
	return h.clear()
}

func (h *Host) clear() error {
	policies, err := h.ownPolicies()
	if err != nil {
		return err
	}
	states, err := h.states()
	if err != nil {
		return err
	}
	var errs []error
	for _, p := range policies {
		errs = append(errs, ignoreMissing(h.kernel.XfrmPolicyDel(&p)))
	}
	for _, s := range states {
		errs = append(errs, ignoreMissing(h.kernel.XfrmStateDel(&s)))
	}
	return errors.Join(errs...)
}

// ignoreMissing returns nil for errors that say that a state or policy does not exist.
func ignoreMissing(err error) error {
	if errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}
