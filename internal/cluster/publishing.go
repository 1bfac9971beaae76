package cluster

import (
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// Publishing says at which addresses published ports answer, and to which clients. The zero value means all
// addresses and all clients.
type Publishing struct {
	At      []labels.PublishedAt `json:",omitempty"`
	Sources []netip.Prefix       `json:",omitempty"` // sorted, none contains another
	Floats  []netip.Prefix       `json:",omitempty"` // floating addresses; At includes them
	Proxy   uint8                `json:",omitempty"` // version of the PROXY protocol; 0: none
}

// RelayNet returns the addresses to which a host's relays for the PROXY protocol connect.
func RelayNet() netip.Prefix { return netip.MustParsePrefix("127.128.0.0/9") }

// PublishingOf returns what the labels of a service say about its published ports, or nil if there are none.
func PublishingOf(all map[string]string) (*Publishing, error) { return PublishingIn(labels.Parse(all)) }

// PublishingIn is PublishingOf for parsed labels, which it does not change.
func PublishingIn(o *labels.Options) (*Publishing, error) {
	if err := o.Err(labels.PublishAddress, labels.PublishFloat, labels.PublishProxy, labels.PublishSources); err != nil {
		return nil, err
	}
	p := &Publishing{At: slices.Clip(o.PublishAddress), Sources: o.PublishSources, Floats: o.PublishFloat, Proxy: o.PublishProxy}
	for _, f := range p.Floats {
		p.At = append(p.At, labels.PublishedAt{Addr: f.Addr()})
	}
	if len(p.At) == 0 && len(p.Sources) == 0 && p.Proxy == 0 {
		return nil, nil
	}
	return p, nil
}

// Where returns the addresses at which a port is published, or nil for all addresses.
func (p *Publishing) Where(port swarm.PortConfig) (at []netip.Addr) {
	if p == nil {
		return nil
	}
	// Addresses for this very port take precedence over those for all ports.
	for _, anyPort := range []bool{false, true} {
		for _, a := range p.At {
			if (a.Port == 0) == anyPort && (anyPort || a.Port == port.PublishedPort && a.Protocol == port.Protocol) {
				at = append(at, a.Addr)
			}
		}
		if len(at) > 0 {
			return at
		}
	}
	return nil
}

// From returns the networks whose clients may connect, or nil for all clients.
func (p *Publishing) From() []netip.Prefix {
	if p == nil {
		return nil
	}
	return p.Sources
}

// Equal reports whether p and q are the same.
func (p *Publishing) Equal(q *Publishing) bool {
	if p == nil || q == nil {
		return p == q
	}
	return slices.Equal(p.At, q.At) && slices.Equal(p.Sources, q.Sources) && slices.Equal(p.Floats, q.Floats) && p.Proxy == q.Proxy
}

// AtOneAddress reports whether two results of Where have an address in common. An empty one stands for all addresses.
func AtOneAddress(a, b []netip.Addr) bool {
	return len(a) == 0 || len(b) == 0 || slices.ContainsFunc(a, func(x netip.Addr) bool { return slices.Contains(b, x) })
}
