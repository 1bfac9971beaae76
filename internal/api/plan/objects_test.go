package plan_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/plan/plantest"
)

// TestANetworkKeepsTheSubnetThatItGot: a subnet given by its size is no change when the stack is
// deployed again.
func TestANetworkKeepsTheSubnetThatItGot(t *testing.T) {
	want := stackOf(t, "services: {a: {image: b, networks: [n]}}\nnetworks: {n: {ipam: {config: [{subnet: 0.0.0.0/22}, {subnet: '::/80'}]}}}").Networks[0]
	for subnets, differs := range map[[2]string]string{
		{"10.0.4.0/22", "fd00:1::/80"}: "",
		{"10.0.4.0/24", "fd00:1::/80"}: "its subnet 0.0.0.0/22",
		{"10.0.4.0/22", "10.0.8.0/24"}: "its subnet ::/80",
	} {
		have := network.Summary{Network: network.Network{Driver: want.Driver, Attachable: want.Attachable}}
		for _, s := range subnets {
			have.IPAM.Config = append(have.IPAM.Config, network.IPAMConfig{Subnet: netip.MustParsePrefix(s)})
		}
		if got := strings.Join(plan.Differences(&want, have), ", "); got != differs {
			t.Errorf("%v: %q differs, want %q", subnets, got, differs)
		}
	}
}

func TestEncryptingAnExistingNetworkIsReported(t *testing.T) {
	s := plantest.New()
	deploy(t, s, "services: {a: {image: b}}", false)
	p := deploy(t, s, "services: {a: {image: b}}\nnetworks: {default: {driver_opts: {encrypted: 'true'}}}", false)
	if !strings.Contains(told(p), "a network cannot be changed, and the file differs in its encryption") {
		t.Errorf("the plan says:\n%s", told(p))
	}
}

func TestChangedOptionsOfANetworkAreNamed(t *testing.T) {
	const mtu = "com.docker.network.driver.mtu"
	type options = map[string]string
	for _, c := range []struct {
		want, have options
		named      string
	}{
		{options{mtu: "1400"}, options{mtu: "1300"}, "its option " + mtu},
		{options{mtu: "1400"}, nil, "its option " + mtu},
		{nil, options{mtu: "1400"}, "its option " + mtu},
		{options{"encrypted": ""}, nil, "its encryption"},
		{options{"encrypted": "true", mtu: "1400"}, options{"encrypted": "", mtu: "1400"}, ""},
		{nil, options{"com.docker.network.driver.overlay.vxlanid_list": "4097", "skep.waits": "x", "skep.encrypted.port": "x"}, ""},
	} {
		have := network.Summary{Network: network.Network{Options: c.have}}
		if got := strings.Join(plan.Differences(&network.CreateRequest{Options: c.want}, have), ", "); got != c.named {
			t.Errorf("from %v to %v: got %q, want %q", c.have, c.want, got, c.named)
		}
	}
}

// A macvlan network is local to a host, so the plan is refused before anything is created, also in a diff
// and a dry run.
func TestHostLocalNetworkIsRefused(t *testing.T) {
	for driver, refused := range map[string]bool{"bridge": false, "macvlan": true, "overlay": false, `""`: false} {
		s := plantest.New()
		text := "services: {web: {image: busybox, networks: [front]}}\nnetworks: {front: {driver: " + driver + "}}"
		err := s.Plan(stackOf(t, text), false).CheckPossible()
		if (err != nil) != refused || refused && err.Error() != "network app_front: the driver "+driver+" makes a network of one host, which services cannot use: leave it out, and it is an overlay network" {
			t.Errorf("%s: %v", driver, err)
		}
	}
}
