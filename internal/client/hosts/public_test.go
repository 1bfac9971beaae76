package hosts

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/client/reach"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestPublicAddress(t *testing.T) {
	for _, c := range []struct{ addresses, login, want string }{
		{"br0 2001:db8:1::1,eth0 192.0.2.1,eth0 192.0.2.2,eth0 2001:db8::1", "192.0.2.9", "192.0.2.1,2001:db8::1"},
		{"eth0 192.0.2.1,eth0 2001:db8::1,eth1 10.0.0.1", "192.0.2.1", ""},
		{"eth0 10.0.0.1", "192.0.2.9", "192.0.2.9"},
		{"eth0 10.0.0.1", "100.64.0.1", ""},
	} {
		f := parseFacts(values{"address": strings.Split(c.addresses, ","), "default": {"eth0"}})
		if got := f.publicAddress([]netip.Addr{netip.MustParseAddr(c.login)}); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

func TestOnlyAnAddressThatTheHostHasLeftIsReplaced(t *testing.T) {
	const former, present, balancer = "192.0.2.1", "192.0.2.2", "192.0.2.9"

	for name, c := range map[string]struct {
		ssh, label    string
		formerAnswers bool
		want          string // the label afterwards
		moves, notes  bool
	}{
		"unchanged":        {ssh: present, label: present, want: present},
		"moved":            {ssh: former, label: former + ",2001:db8::1", want: present + ",2001:db8::1", moves: true},
		"without a label":  {ssh: former, moves: true},
		"two addresses":    {ssh: former, label: former, formerAnswers: true, want: former, notes: true},
		"added by a name":  {ssh: "a.test", label: former, want: former, notes: true},
		"chosen by a user": {ssh: former, label: balancer, want: balancer, moves: true, notes: true},
	} {
		h := server("a", "10.0.0.1")
		h.address, h.sshPort = "ssh://root@"+present, "22"
		node := nodeOn(h, swarm.NodeRoleManager)
		node.Spec.Labels = map[string]string{labels.SSH: "ssh://root@" + c.ssh, labels.PublicAddress: c.label}
		m := &member{host: h, node: &node, named: true}

		a := &adder{members: []*member{m}}
		a.planPublicAddresses(reach.WithNetwork(t.Context(), &reach.Network{Dial: func(context.Context, string, string) (net.Conn, error) {
			if !c.formerAnswers {
				return nil, os.ErrDeadlineExceeded
			}
			conn, _ := net.Pipe()
			return conn, nil
		}}))

		notes := strings.Contains(fmt.Sprint(a.notes), "skep node update --label-add skep.public-address="+present+" a")
		if got := m.move.applyTo(node.Spec.Labels); got != c.want || m.move.former.IsValid() != c.moves || notes != c.notes {
			t.Errorf("%s: the label %q, the move %v and the notes %q", name, got, m.move, a.notes)
		}
	}
}

func TestAHostWithOnlyIPv6GetsANoteAboutItsBuilds(t *testing.T) {
	facts := parseFacts(values{"address": {"eth0 100.64.0.5/32", "eth0 2001:db8::1/64"}, "default": {"eth0"}, "no-ipv4-route": {"yes"}})
	h := server("a", "10.0.0.1")
	h.facts = facts

	a := &adder{members: []*member{{host: h, named: true}}}
	a.planPublicAddresses(t.Context())
	if !strings.Contains(fmt.Sprint(a.notes), `"ipv6": true`) {
		t.Errorf("the notes are %q", a.notes)
	}
}
