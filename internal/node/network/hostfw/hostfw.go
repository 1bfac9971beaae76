// Package hostfw adds accept rules for skep's bridges to other firewalls on the host. In nftables, every base
// chain must accept a packet, so iptables' FORWARD chain (ufw, Docker) or firewalld may drop what skep's own
// table accepts. The package never changes a table that an operator wrote; it reports the rules there that drop
// packets of containers. Package network calls it.
package hostfw

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/network/nft"
)

// Config configures a Host.
type Config struct {
	NS netns.NsHandle // the host's network namespace
	// Chain is the name of skep's chain in the tables of iptables.
	Chain string
	// InputChain is the name of the one for ports.
	InputChain string
	// Bus is the address of the D-Bus system bus, for firewalld. If it is empty, the default address is used.
	Bus string
	Log *slog.Logger
}

// Host manages skep's rules in the other firewalls of a host. Its methods may be called from several
// goroutines.
type Host struct {
	cfg           Config
	ioLock        keylock.Mutex // held across I/O while rules are changed
	rules         *nft.Conn     // detects changes while rules are read
	fwd           *firewalld    // the client of firewalld
	legacyForward []*legacy     // one for each family
	legacyInput   []*legacy     // the same for ports
	noPorts       bool          // it is known that no ports are accepted
}

// Links contains the interfaces whose packets are accepted, by family. A trailing * in a name is a wildcard.
type Links map[nft.Family][]string

// families are the address families in which other firewalls may have rules.
var families = []nft.Family{nft.IP4, nft.IP6}

// New returns a Host. It changes no rules.
func New(cfg Config) *Host {
	h := &Host{cfg: cfg, ioLock: keylock.NewMutex(), rules: nft.On(cfg.NS), fwd: newFirewalld(cfg.Bus, cfg.Log)}
	for _, f := range families {
		h.legacyForward = append(h.legacyForward, &legacy{ns: cfg.NS, f: f, chain: cfg.Chain, log: cfg.Log})
		h.legacyInput = append(h.legacyInput, &legacy{ns: cfg.NS, f: f, chain: cfg.InputChain, input: true, log: cfg.Log})
	}
	return h
}

// Accept accepts the packets of the links, and no longer those of links from earlier calls. Without another
// firewall it does nothing. It is idempotent.
func (h *Host) Accept(ctx context.Context, links Links) error {
	if err := h.ioLock.LockContext(ctx); err != nil {
		return err
	}
	defer h.ioLock.Unlock()
	c, err := h.conn()
	if err != nil {
		return err
	}
	var errs []error
	for i, f := range families {
		t := iptables{c: c, rules: h.rules, f: f, chain: h.cfg.Chain, log: h.cfg.Log}
		errs = append(errs, t.accept(links[f]), h.legacyForward[i].accept(ctx, links[f]))
	}
	all := slices.Concat(links[nft.IP4], links[nft.IP6]) // firewalld's zones have no family
	slices.Sort(all)
	return errors.Join(append(errs, h.fwd.accept(ctx, slices.Compact(all)))...)
}

// AcceptPorts accepts packets to ports of the host itself, such as "80/tcp", and no longer those of earlier calls.
// An entry without a slash is an interface whose packets to the host are accepted. For firewalld, it must also
// match one of the links of Accept. AcceptPorts is idempotent.
func (h *Host) AcceptPorts(ctx context.Context, ports []string) error {
	if err := h.ioLock.LockContext(ctx); err != nil {
		return err
	}
	defer h.ioLock.Unlock()
	if h.noPorts && len(ports) == 0 || h.cfg.InputChain == "" {
		return nil
	}
	c, err := h.conn()
	if err != nil {
		return err
	}
	var errs []error
	for i, f := range families {
		t := iptables{c: c, rules: h.rules, f: f, chain: h.cfg.InputChain, input: true, log: h.cfg.Log}
		errs = append(errs, t.accept(ports), h.legacyInput[i].accept(ctx, ports))
	}
	err = errors.Join(append(errs, h.fwd.acceptPorts(ctx, slices.DeleteFunc(slices.Clone(ports), isInterface)))...)
	h.noPorts = err == nil && len(ports) == 0
	return err
}

// isInterface reports whether an entry of AcceptPorts names an interface.
func isInterface(entry string) bool { return !strings.Contains(entry, "/") }

// Close undoes Accept and AcceptPorts.
func (h *Host) Close(ctx context.Context) error {
	defer h.HangUp()
	return errors.Join(h.Accept(ctx, nil), h.AcceptPorts(ctx, nil))
}

// HangUp closes the connection to the bus. The rules stay.
func (h *Host) HangUp() {
	h.ioLock.Lock()
	defer h.ioLock.Unlock()
	h.fwd.close()
	h.rules.Close()
}

// Changed returns a channel that signals that firewalld was restarted or reloaded, after which Accept must be
// called again.
func (h *Host) Changed() <-chan struct{} { return h.fwd.changed }

// Drops returns the rules of other programs that would drop packets from or to a link in a family. It skips
// the tables for which ours returns true.
func (h *Host) Drops(link string, f nft.Family, ours func(table string) bool) (found []string, err error) {
	if err := h.ioLock.LockContext(context.Background()); err != nil {
		return nil, err
	}
	defer h.ioLock.Unlock()
	c, err := h.conn()
	if err != nil {
		return nil, err
	}
	err = h.rules.Steady(func() (err error) { found, err = drops(c, link, f, ours); return err })
	return found, err
}

func (h *Host) conn() (*nftables.Conn, error) {
	return nftables.New(nftables.WithNetNSFd(int(h.cfg.NS)))
}
