package hostnet

import (
	"cmp"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/link"
)

// Containers in macvlan and ipvlan networks share an interface of the host, their parent. Their packets
// do not pass the host's firewall rules.

// Docker's names of the options of macvlan and ipvlan networks.
const (
	OptParent      = "parent"
	OptMacvlanMode = "macvlan_mode"
	OptIPvlanMode  = "ipvlan_mode"
	OptIPvlanFlag  = "ipvlan_flag"

	passthru = "passthru"
)

// HasParent reports whether r's containers share a parent interface of the host, which Link names.
func (r *Network) HasParent() bool { return r.Driver == DriverMacvlan || r.Driver == DriverIPvlan }

// ParentMAC reports whether r's containers have the MAC address of the parent.
func (r *Network) ParentMAC() bool { return r.Driver == DriverIPvlan || r.ShareMode == passthru }

// DummyLink returns the name of the dummy interface that a network without a parent has.
func (r *Network) DummyLink() string { return "dm-" + r.ID[:12] }

// readShared reads the options of a network that shares an interface.
func (r *Network) readShared() error {
	r.ShareMode = cmp.Or(r.Options[OptMacvlanMode], "bridge")
	if r.Driver == DriverIPvlan {
		r.ShareMode, r.ShareFlag = cmp.Or(r.Options[OptIPvlanMode], "l2"), cmp.Or(r.Options[OptIPvlanFlag], "bridge")
	}
	mode, flag := link.Modes(r.Driver, r.ShareMode, r.ShareFlag)
	switch r.Link = r.Options[OptParent]; {
	case !mode && r.Driver == DriverMacvlan:
		return errs.Invalidf("requested macvlan mode '%s' is not valid, 'bridge' mode is the macvlan driver default", r.ShareMode)
	case !mode:
		return errs.Invalidf("requested ipvlan mode '%s' is not valid, 'l2' mode is the ipvlan driver default", r.ShareMode)
	case !flag:
		return errs.Invalidf("requested ipvlan flag '%s' is not valid, 'bridge' is the ipvlan driver default", r.ShareFlag)
	case r.Link == "lo":
		return errs.Invalidf("loopback interface is not a valid %s parent link", r.Driver)
	case len(r.Link) > link.MaxName:
		return errs.Invalidf("invalid parent interface %q: a name has at most %d characters", r.Link, link.MaxName)
	case r.Link == "":
		r.Link, r.Internal = r.DummyLink(), true
	}
	return nil
}

// CheckParent returns an error if r and other cannot share their parent.
func (r *Network) CheckParent(other *Network) error {
	switch {
	case !r.HasParent() || !other.HasParent() || r.Link != other.Link:
		return nil
	case r.Driver == DriverIPvlan && other.Driver == DriverIPvlan:
		return errs.Deniedf("network %s is already using parent interface %s", other.Name, r.Link)
	case r.Driver == DriverMacvlan && r.ShareMode == passthru:
		return errs.Deniedf("cannot use mode passthru, macvlan network %s is already using parent interface %s", other.ID, r.Link)
	case other.Driver == DriverMacvlan && other.ShareMode == passthru:
		return errs.Deniedf("macvlan network %s is already using parent interface %s in mode passthru", other.ID, r.Link)
	}
	return nil
}

// layer3 reports whether r is an ipvlan network without layer 2. It has no neighbours, and routes there
// have no gateway.
func (r *Network) layer3() bool {
	return r.Driver == DriverIPvlan && r.ShareMode != "l2"
}
