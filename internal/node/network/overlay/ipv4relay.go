package overlay

import (
	"errors"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/node/network/nft"
)

// ipv4RelayTable is the table for IPv6 clients of programs that only listen on IPv4.
const ipv4RelayTable = "skep-four"

// startIPv4Relay redirects IPv6 connections to ports of a task that only listen on IPv4. Rules check for each new
// connection whether the port has an IPv6 socket, and otherwise redirect it to a relay in the task's namespace.
// Kernels without the expression for sockets return an error; these clients are rejected there.
func (sb *sandbox) startIPv4Relay(in ingressRules) error {
	if !in.six.IsValid() || sb.ipv4Relay != nil {
		return nil
	}
	l, at, err := hostport.ListenIPv4Relay(sb.wire.ns, in.addr)
	if err != nil {
		return err
	}
	b := sb.wire.nft.Batch()
	c := b.BaseChain(b.RecreateTable(nft.IP6, ipv4RelayTable), "in", nft.PreroutingNAT)
	b.Rule(c, nft.Iif(in.ifName), nft.Transport(unix.IPPROTO_TCP), nft.HasSocket(), nft.Accept())
	b.Rule(c, nft.Iif(in.ifName), nft.Transport(unix.IPPROTO_TCP), nft.DNAT(netip.AddrPortFrom(in.own6, at)))
	if err := b.Commit(); err != nil {
		return errors.Join(err, l.Close())
	}
	sb.ipv4Relay = l
	return nil
}

// stopIPv4Relay stops the relay for new connections.
func (sb *sandbox) stopIPv4Relay() {
	if sb.ipv4Relay != nil {
		_ = sb.ipv4Relay.Close()
		sb.ipv4Relay = nil
	}
}
