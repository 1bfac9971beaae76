package overlay

import (
	"fmt"
	"net/netip"

	"github.com/skep-dev/skep/internal/cluster"
)

// dualStackPlan is appPlan with IPv6 and a second IPv4 subnet, which has the third task.
func dualStackPlan(overIPv6 bool) *plan {
	p := appPlan()
	p.six = overIPv6
	p.net.More = []cluster.Subnet{
		{Prefix: netip.MustParsePrefix("10.0.7.0/24"), Gateway: netip.MustParseAddr("10.0.7.1")},
		{Prefix: netip.MustParsePrefix("fd00:1::/64"), Gateway: netip.MustParseAddr("fd00:1::1")},
	}
	p.endpoints = nil
	for i, a := range dualStackTasks {
		p.endpoint(fmt.Sprint("t", i+1), i+1, a[0], "web", fmt.Sprint("web.", i+1))
	}
	return p
}

// dualStackTasks are the tasks' addresses in both families.
var dualStackTasks = [][2]string{{"10.0.1.11", "fd00:1::b"}, {"10.0.1.12", "fd00:1::c"}, {"10.0.7.13", "fd00:1::10d"}}
