package cluster

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Door is a port outside of a sealed stack to which the stack may connect, by TCP and UDP. It has either Service or Address.
type Door struct {
	Service string `json:",omitempty"` // the name of a service of another stack
	Address string `json:",omitempty"` // an IP address or a DNS name
	Port    uint16
	// ServiceID and NetworkID are what Service led to when the door was opened. Managers set them, so that the door does
	// not lead to a later service with the same name.
	ServiceID, NetworkID string `json:",omitempty"`
}

// maxDoorNetworks limits the interfaces that doors add to each task.
const maxDoorNetworks = 20

// DoorTo returns the door to an IP address and port.
func DoorTo(to netip.AddrPort) Door { return Door{Address: to.Addr().String(), Port: to.Port()} }

// String returns the door as HOST:PORT.
func (d Door) String() string {
	return net.JoinHostPort(d.Service+d.Address, strconv.Itoa(int(d.Port)))
}

// Same reports whether two doors have the same service or address, and the same port. It ignores their ids.
func (d Door) Same(other Door) bool {
	return d.Service == other.Service && d.Address == other.Address && d.Port == other.Port
}

// DNSName returns Address if it is a DNS name, or "".
func (d Door) DNSName() string {
	if _, err := netip.ParseAddr(d.Address); err == nil {
		return ""
	}
	return d.Address
}

// Target returns the door's key in Border.Targets.
func (d Door) Target() string { return d.NetworkID + "/" + d.ServiceID }

func (d Door) validate() error {
	addr, err := netip.ParseAddr(d.Address)
	isIP := err == nil
	isCanonical := addr.Unmap().WithZone("").String() == d.Address
	onlyDigitsAndDots := strings.Trim(d.Address, "0123456789.") == ""
	switch {
	case d.Port == 0 || (d.Service == "") == (d.Address == ""):
		return errs.Invalidf("invalid connection %.255q: it needs a port, and either a service or an address", d)
	case d.Service != "": // the other cases check Address
	case isIP && (!addr.IsGlobalUnicast() || !isCanonical):
		return errs.Invalidf("invalid address %.255q: write the address of one machine, such as 10.0.5.7:5432", d)
	case !isIP && (!labels.ValidHost(d.Address) || !strings.Contains(d.Address, ".") || onlyDigitsAndDots):
		return errs.Invalidf("invalid address %.255q: write an IP address or a full DNS name, or use --service for a service of the swarm", d)
	}
	return nil
}

// DoorNetworks returns the ids of the networks in which the doors to services are. s may be nil.
func (s *Seal) DoorNetworks() (ids []string) {
	if s == nil {
		return nil
	}
	for _, d := range s.Doors {
		if d.NetworkID != "" && !slices.Contains(ids, d.NetworkID) {
			ids = append(ids, d.NetworkID)
		}
	}
	return ids
}

// HasAddress reports whether Addresses covers an address, which is then open at all ports.
func (s *Seal) HasAddress(a netip.Addr) bool {
	return slices.ContainsFunc(s.Addresses, func(p netip.Prefix) bool { return p.Contains(a) })
}

// SuitsDoor reports whether skep may suggest a door to a destination. It suggests none to ReservedPorts other than SSH,
// or to link-local addresses, where libraries look for a cloud's credentials.
func SuitsDoor(to netip.AddrPort) bool {
	const ssh = 22
	return to.Addr().IsGlobalUnicast() && to.Port() != 0 && (to.Port() == ssh || !slices.Contains(ReservedPorts(), to.Port()))
}

// Refusal is a destination that a seal has refused to a task, as the door that it lacks.
type Refusal struct {
	Door
	// OfNode means that Address belongs to a node. skep then suggests no door, since the task may be looking for a way out.
	OfNode bool
}
