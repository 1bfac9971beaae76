package ipam

import (
	"context"
	"encoding/json"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/errs"
)

// script is a fake plugin with a fixed response for each method. "!" rejects the call, and "" means that the
// plugin is unavailable.
type script struct {
	answers map[string]string
	asked   []string
}

func (s *script) Call(_ context.Context, _, kind, method string, _ time.Duration, in, out any) error {
	method = strings.TrimPrefix(method, kind+".")
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	s.asked = append(s.asked, method+string(body))
	switch text := s.answers[method]; text {
	case "":
		return errs.Unavailablef("no answer")
	case "!":
		return errs.Invalidf("refused")
	default:
		return json.Unmarshal([]byte(text), out)
	}
}

// TestInvalidAllocationsAreRejected checks that a response must match the request, and that an invalid
// allocation is released.
func TestInvalidAllocationsAreRejected(t *testing.T) {
	const pool, addr = `{"PoolID": "p", "Pool": "10.1.0.0/24"}`, `{"Address": "10.1.0.9/24"}`
	for _, c := range []struct {
		name       string
		pool, addr string
		want       Subnet
		wantErr    string
		leases     int
	}{
		{"valid allocation", pool, addr, Subnet{}, "", 2},
		{"a gateway with the subnet", `{"PoolID": "p", "Pool": "10.1.0.0/24", "Data": {"com.docker.network.gateway": "10.1.0.5/24"}}`, "", Subnet{}, "", 1},
		{"none needed", pool, "", Subnet{NoGateway: true}, "", 1},
		{"everything", `{"PoolID": "p", "Pool": "0.0.0.0/0"}`, addr, Subnet{}, `gives "0.0.0.0/0" for a subnet`, 1},
		{"the other family", `{"PoolID": "p", "Pool": "fd00::/64"}`, addr, Subnet{}, "for a subnet", 1},
		{"not the requested subnet", pool, addr, Subnet{Prefix: netip.MustParsePrefix("10.2.0.0/24")}, "for a subnet", 1},
		{"nothing", `{}`, addr, Subnet{}, `gives "nothing" for a subnet`, 1},
		{"address outside the subnet", pool, `{"Address": "10.9.0.9/24"}`, Subnet{}, `gives "10.9.0.9/24" for an address of 10.1.0.0/24`, 1},
		{"another address", pool, addr, Subnet{Gateway: netip.MustParseAddr("10.1.0.1")}, `gives "10.1.0.9/24" for an address`, 1},
		{"a refusal", "!", addr, Subnet{}, "refused", 0},
	} {
		s := &script{answers: map[string]string{"RequestPool": c.pool, "RequestAddress": c.addr, "ReleaseAddress": "{}"}}
		_, leases, err := Driver{Plugins: s, Name: "phone"}.Allocate(t.Context(), "here", c.want)
		if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) || len(leases) != c.leases {
			t.Errorf("%s: %v, %v", c.name, leases, err)
		}
		released := slices.ContainsFunc(s.asked, func(a string) bool { return strings.HasPrefix(a, "ReleaseAddress") })
		if released != strings.Contains(c.wantErr, "for an address") {
			t.Errorf("%s: %v", c.name, s.asked)
		}
	}
}

// TestRelease checks that leases remain if the plugin is unavailable, and are dropped if it rejects the
// release.
func TestRelease(t *testing.T) {
	a := netip.MustParseAddr("10.1.0.9")
	all := []Lease{{Pool: "p"}, {Pool: "p", Addr: a}}
	for _, c := range []struct {
		addr, pool string
		left       int
	}{{"{}", "{}", 0}, {"!", "!", 0}, {"", "{}", 2}, {"{}", "", 1}} {
		s := &script{answers: map[string]string{"ReleaseAddress": c.addr, "ReleasePool": c.pool}}
		left, err := Driver{Plugins: s}.Release(t.Context(), all)
		if len(left) != c.left || (err != nil) != (c.left > 0) {
			t.Errorf("%+v: %v, %v", c, left, err)
		}
	}
	if _, err := (Driver{Name: "phone"}).Release(t.Context(), all); err == nil {
		t.Error("Release succeeded without plugins")
	}
}
