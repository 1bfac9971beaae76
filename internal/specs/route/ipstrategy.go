package route

import (
	"math"
	"net/netip"
)

// IPStrategy chooses the address of a request. The zero value chooses Request.Client.
type IPStrategy struct {
	// Peer chooses Request.Listed.
	Peer bool `json:",omitempty"`
	// Depth chooses an entry of Request.ForwardedFor, counted from the right. If it is zero, Excluded chooses the last entry
	// outside of these networks.
	Depth    int            `json:",omitempty"`
	Excluded []netip.Prefix `json:",omitempty"`
	// IPv6Subnet is the length of a prefix whose first address stands for all in it.
	IPv6Subnet int `json:",omitempty"`
}

// Forwarded reports whether the address is an entry of Request.ForwardedFor.
func (s *IPStrategy) Forwarded() bool { return s.Depth > 0 || len(s.Excluded) > 0 }

// Criterion groups the requests that a limit counts: by host name, by the value of a header, or else by address.
type Criterion struct {
	Host     bool       `json:",omitempty"`
	Header   string     `json:",omitempty"`
	Strategy IPStrategy `json:",omitzero"`
}

func parseIPStrategy(s *section, prefix string) IPStrategy {
	return IPStrategy{
		Depth:      int(s.number(prefix+"depth", 0, 0, math.MaxInt32)),
		Excluded:   s.networks(prefix + "excludedips"),
		IPv6Subnet: int(s.number(prefix+"ipv6subnet", 0, 0, 128)),
	}
}

// parseCriterion reads the options sourcecriterion.… of a limit. It returns otherwise if none is set or one is not
// valid; the limit applies in both cases.
func parseCriterion(s *section, otherwise Criterion) Criterion {
	for _, options := range s.split("sourcecriterion", "the requests are grouped as without a sourcecriterion") {
		c := Criterion{options.boolean("requesthost", false), read(options, "requestheadername", "", token), parseIPStrategy(options, "ipstrategy.")}
		if options.close(); !options.failed {
			return c
		}
	}
	return otherwise
}
