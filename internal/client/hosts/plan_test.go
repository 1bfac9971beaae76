package hosts

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func TestHostsBecomeManagersOnlyIfThatMakesThree(t *testing.T) {
	// Capital letters are nodes of the swarm, and the others join.
	for _, c := range []struct{ given, role, want string }{
		{"?", "", "m"}, {"??", "", "mw"}, {"?????", "", "mmmww"}, {"M?", "", "Mw"}, {"MW?", "", "MMm"}, {"MM??", "", "MMmw"},
		{"WM??", "", "WMmm"}, {"MMM?", "", "MMMw"}, {"???", "worker", "mww"}, {"MMM?", "manager", "MMMm"},
		{"MW?", "worker", "MWw"}, {"MWW?", "", "MWWw"}, {"MWW", "", "MWW"}, {"MW", "", "MW"},
	} {
		var members []*member
		for _, letter := range c.given {
			m := &member{host: &host{}, named: letter == '?'}
			if letter != '?' {
				m.node = &swarm.Node{Spec: swarm.NodeSpec{Role: map[rune]swarm.NodeRole{'M': "manager", 'W': "worker"}[letter]}}
				m.node.Status.State = swarm.NodeStateReady
			}
			members = append(members, m)
		}
		chooseRoles(members, swarm.NodeRole(c.role))
		got := ""
		for _, m := range members {
			letter := map[bool]string{true: "m", false: "w"}[m.manager]
			if m.node != nil {
				letter = strings.ToUpper(letter)
			}
			got += letter
		}
		if got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestAPrivateNetworkIsPreferred(t *testing.T) {
	addresses := func(lines string) []address {
		return parseFacts(values{"address": strings.Split(lines, ","), "default": {"eth0"}}).addresses
	}
	for _, c := range []struct{ own, other, want string }{
		{"eth0 203.0.113.1/32,eth0 2001:db8::1/64,enp7s0 10.0.0.2/32,docker0 172.17.0.1/16", "", "[10.0.0.2 203.0.113.1 2001:db8::1]"},
		{"eth0 203.0.113.1/20,eth0 10.10.0.5/16,eth1 10.116.0.2/20", "", "[10.116.0.2 10.10.0.5 203.0.113.1]"},
		{"eth0 10.0.2.15/24,eth1 192.168.56.2/24", "eth0 10.0.2.15/24", "[192.168.56.2]"},
		{"eth0 203.0.113.1/24,tailscale0 100.64.0.1/32,br-1f 172.18.0.1/16", "", "[100.64.0.1 203.0.113.1]"},
	} {
		var got []string
		for _, a := range candidates(addresses(c.own), [][]address{addresses(c.other)}) {
			got = append(got, a.String())
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("%s: got %v, want %s", c.own, got, c.want)
		}
	}
}
func TestANewSwarmAvoidsWhatItsHostsUse(t *testing.T) {
	f := parseFacts(values{
		"address": {"eth0 10.1.0.3/32", "sk-001000 10.236.0.2/20"}, "resolver": {"127.0.0.53", "10.236.0.9"},
		"route": {"eth0 10.1.0.0/16", "eth0 10.2.0.1", "sk-001000 10.236.0.0/20", "wg0 10.0.0.0/8"},
	})
	a := &adder{members: []*member{{host: &host{facts: f}}}}
	if got, want := a.hostSubnets(), "10.1.0.0/16,10.1.0.3/32,10.2.0.1/32,10.236.0.9/32"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestASilentDaemonIsReportedWithItsReason(t *testing.T) {
	f := &facts{swarmState: true, daemonErr: errors.New("the reason")}
	if text := fmt.Sprint(f.checkFree()); !strings.Contains(text, "the reason") || strings.Contains(text, "delete") {
		t.Error(text)
	}
}
