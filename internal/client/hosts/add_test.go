package hosts

import (
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// fails reports whether an error has the words, or is nil if there are none.
func fails(err error, want string) bool {
	return (err == nil) == (want == "") && strings.Contains(fmt.Sprint(err), want)
}

// server returns a host that runs skep 1.4.0, has no firewall and is in no swarm.
func server(name, addr string) *host {
	h := &host{url: &url.URL{Scheme: "ssh", Host: name}, address: "ssh://" + name, facts: parseFacts(values{
		"system": {"Linux"}, "kernel": {"6.1.0"}, "machine": {"x86_64"}, "systemd": {""}, "free": {"9000000"}, "docker": {"skep"},
		"hostname": {name}, "address": {"eth0 " + addr + "/24"},
	})}
	h.build.Version, h.swarm.LocalNodeState = "1.4.0", swarm.LocalNodeStateInactive
	return h
}

// nodeOn makes a host a ready node, whose id is its name.
func nodeOn(h *host, role swarm.NodeRole) swarm.Node {
	h.swarm.NodeID, h.swarm.LocalNodeState = h.hostname, swarm.LocalNodeStateActive
	n := swarm.Node{ID: h.hostname, Status: swarm.NodeStatus{State: swarm.NodeStateReady, Addr: h.addresses[0].String()}}
	if n.Spec.Role, n.Description.Hostname = role, h.hostname; role == swarm.NodeRoleManager {
		n.ManagerStatus = &swarm.ManagerStatus{Reachability: swarm.ReachabilityReachable}
	}
	return n
}

// lists is a manager that only lists nodes and networks.
type lists struct {
	client.APIClient
	nodes    []swarm.Node
	networks []network.Summary
}

func (l lists) NodeList(context.Context, client.NodeListOptions) (client.NodeListResult, error) {
	return client.NodeListResult{Items: l.nodes}, nil
}

func (l lists) NetworkList(context.Context, client.NetworkListOptions) (client.NetworkListResult, error) {
	return client.NetworkListResult{Items: l.networks}, nil
}

// adding returns an adder that plans without logins. Without nodes, the swarm is new.
func adding(nodes []swarm.Node, named ...*host) *adder {
	a := &adder{session: &session{named: named, nodes: nodes}, Choices: Choices{Advertise: "eth0"}}
	if len(nodes) > 0 {
		a.manager = lists{}
	}
	return a
}

func todo(a *adder) string {
	var all []string
	for i, m := range a.members {
		all = append(all, fmt.Sprint(m, m.steps(i == 0)))
	}
	return strings.Join(all, ", ")
}

func TestAddingHostsAgainDoesOnlyWhatIsMissing(t *testing.T) {
	named := []*host{server("a", "10.0.0.1"), server("b", "10.0.0.2"), server("c", "10.0.0.3"), server("d", "10.0.0.4")}
	var nodes []swarm.Node
	for done, want := range []string{
		"a [create the swarm], b [join], c [join], d [join]", "a [], b [join], c [join], d [join]", "a [], b [], c [join], d [join]",
		"a [], b [], c [], d [join]", "a [], b [], c [], d []",
	} {
		a := adding(nodes, named...)
		if err := a.plan(t.Context()); err != nil || todo(a) != want {
			t.Fatalf("after %d hosts: got %s, %v; want %s", done, todo(a), err, want)
		}
		for i, m := range a.members {
			if m.manager != (i < 3) {
				t.Errorf("after %d hosts: %s is a manager: %t", done, m, m.manager)
			}
		}
		if done < len(named) {
			nodes = append(nodes, nodeOn(named[done], map[bool]swarm.NodeRole{true: "manager", false: "worker"}[done < 3]))
		}
	}
}

func TestHostsThatBelongElsewhereDoNotJoin(t *testing.T) {
	for want, change := range map[string]func(*host){
		"":                          func(*host) {},
		"both have the host name b": func(h *host) { h.hostname = "b" },
		"has the host name a":       func(h *host) { h.hostname = "a" },
		"in a swarm of Docker":      func(h *host) { h.dockerSwarm = true },
		"is locked":                 func(h *host) { h.swarm.LocalNodeState = swarm.LocalNodeStateLocked },
		"`skep swarm leave`":        func(h *host) { nodeOn(h, "worker") },
		"as a manager":              func(h *host) { nodeOn(h, "manager"); h.swarm.ControlAvailable = true },
	} {
		h := server("c", "10.0.0.3")
		change(h)
		a := adding([]swarm.Node{nodeOn(server("a", "10.0.0.1"), "manager")}, server("b", "10.0.0.2"), h)
		if err := a.matchHosts(); !fails(err, want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestOnlyAReinstalledServerReplacesItsFormerNode(t *testing.T) {
	for name, c := range map[string]struct {
		state     swarm.NodeState
		addr, ssh string
		replaces  bool
	}{
		"the same address":     {"down", "10.0.0.2", "", true},
		"the same login":       {"down", "10.0.0.9", "ssh://b", true},
		"only the same name":   {"down", "10.0.0.9", "ssh://other", false},
		"not known to be down": {"unknown", "10.0.0.2", "ssh://b", false},
	} {
		former := nodeOn(server("b", c.addr), "manager")
		former.Status.State, former.Spec.Labels = c.state, map[string]string{labels.SSH: c.ssh}
		a := adding([]swarm.Node{nodeOn(server("a", "10.0.0.1"), "manager"), former}, server("b", "10.0.0.2"))
		if err := a.matchHosts(); err != nil {
			t.Fatal(err)
		}
		a.planReplacements(func() ([]skepapi.NodeVolume, error) {
			volumes := make([]skepapi.NodeVolume, 2)
			volumes[0].NodeID, volumes[0].Name, volumes[0].Kept = "b", "rows", true
			volumes[1].NodeID, volumes[1].Name, volumes[1].Kept = "a", "elsewhere", true
			return volumes, nil
		})
		chooseRoles(a.members, "")
		m, notes := a.joining()[0], strings.Join(a.notes, "\n")
		if (m.replaces != nil) != c.replaces || c.replaces && !m.manager || strings.Contains(notes, "volume rows") != c.replaces ||
			strings.Contains(notes, "elsewhere") {
			t.Errorf("%s: %s\n%s", name, todo(a), notes)
		}
	}
}

func TestANewSwarmOnPublicAddressesIsEncrypted(t *testing.T) {
	for _, c := range []struct {
		second, flag, underlay string
		warns                  bool
	}{
		{"10.0.0.2", "", "", false}, {"100.64.0.2", "", "", false}, {"203.0.113.2", "", "wireguard", false},
		{"203.0.113.2", "none", "", true}, {"10.0.0.2", "wireguard", "wireguard", false},
	} {
		a := adding(nil, server("a", "10.0.0.1"), server("b", c.second))
		a.Underlay = c.flag
		err := a.plan(t.Context())
		got := a.initOptions(a.members[0]).Spec.Labels[labels.Underlay]
		if err != nil || got != c.underlay || strings.Contains(fmt.Sprint(a.notes), "WARNING") != c.warns {
			t.Errorf("%+v: the underlay is %q: %q, %v", c, got, a.notes, err)
		}
	}
}

func TestANewSwarmGetsSafeDefaults(t *testing.T) {
	a := adding(nil, server("a", "10.0.0.1"))
	if err := a.plan(t.Context()); err != nil {
		t.Fatal(err)
	}

	o := a.initOptions(a.members[0])
	hasLabels := o.Spec.Labels[labels.KeepData] == "true" && o.Spec.Labels[labels.AvoidSubnets] != ""
	if !hasLabels || o.AdvertiseAddr != "10.0.0.1" || o.Spec.TaskDefaults.LogDriver.Options["max-size"] == "" {
		t.Errorf("%+v", o)
	}
}

func TestAHostThatIsTooOldGetsTheRelease(t *testing.T) {
	a := adding(nil, server("a", "10.0.0.1"), server("b", "10.0.0.2"))
	a.release = archiveOf(t, "1.5.0")
	a.named[1].build.Version = "1.3.0"

	if err := a.plan(t.Context()); err != nil || a.members[0].install != nil || a.members[1].install == nil {
		t.Errorf("%s: %v", todo(a), err)
	}
}

func TestNoHostJoinsASwarmThatIsTooOld(t *testing.T) {
	for theirs, refusal := range map[string]string{"1.3.0": "skep swarm upgrade", "1.4.0": ""} {
		n := nodeOn(server("a", "10.0.0.1"), swarm.NodeRoleManager)
		n.Description.Engine.EngineVersion = theirs
		if err := adding([]swarm.Node{n}).checkManagerVersions(); !fails(err, refusal) {
			t.Errorf("skep %s: %v", theirs, err)
		}
	}
}

func TestAHostDoesNotJoinIfTheSwarmWouldTakeItsAddress(t *testing.T) {
	for _, c := range []struct {
		subnet  string
		ingress bool
		refusal string
		warns   bool
	}{{"10.0.0.0/24", true, "skep network renumber", false}, {"10.0.0.0/24", false, "", true}, {"10.9.0.0/24", true, "", false}} {
		var w network.Summary
		w.Ingress, w.IPAM.Config = c.ingress, []network.IPAMConfig{{Subnet: netip.MustParsePrefix(c.subnet)}}
		first := server("a", "10.0.0.1")
		a := adding([]swarm.Node{nodeOn(first, "manager")}, first, server("b", "10.0.0.2"))
		a.manager = lists{networks: []network.Summary{w}}
		if err := a.plan(t.Context()); !fails(err, c.refusal) || strings.Contains(fmt.Sprint(a.notes), "overlaps") != c.warns {
			t.Errorf("%+v: %v, %q", c, err, a.notes)
		}
	}
}

func TestFirewallsAdmitOnlyTheNodesOfTheSwarm(t *testing.T) {
	named := server("b", "10.0.0.2")
	nodes := []swarm.Node{nodeOn(server("a", "10.0.0.1"), "manager"), nodeOn(named, "worker")}
	a := adding(nodes, named, server("c", "10.0.0.3"))
	if err := a.plan(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{"[10.0.0.3]", "[10.0.0.1 10.0.0.3]", "[10.0.0.1 10.0.0.2]"} {
		if got := fmt.Sprint(a.peersOf(a.members[i])); got != want {
			t.Errorf("%s admits %s, want %s", a.members[i], got, want)
		}
	}
	successor := nodeOn(server("new", "10.0.0.2"), "worker")
	if got := fmt.Sprint(freedAddresses(nodes, nodes[:1]), freedAddresses(nodes, []swarm.Node{nodes[0], successor})); got != "[10.0.0.2] []" {
		t.Errorf("after a removal, and after a replacement, firewalls close for %s", got)
	}
}

func TestThePortsFollowTheSettingsOfTheSwarm(t *testing.T) {
	if tcp, udp := swarmPorts(0, false); tcp != "2377,7946" || udp != "4789,4790,4793,7946" {
		t.Errorf("by default: %s and %s", tcp, udp)
	}
	if _, udp := swarmPorts(5000, true); udp != "2377,5000,5001,5004,7946" {
		t.Errorf("with a data port and an underlay: %s", udp)
	}
}

func TestSkepIsInstalledOnlyWhereItRuns(t *testing.T) {
	for want, change := range map[string]func(*host){
		"":                   func(h *host) { h.kernel = "5.4.0-42-generic" },
		"Linux 5.4 or newer": func(h *host) { h.kernel = "5.3.18" },
		"it runs FreeBSD":    func(h *host) { h.system = "FreeBSD" },
		"amd64 or arm64":     func(h *host) { h.arch = "armv7l" },
		"systemd":            func(h *host) { h.systemd = false },
		"needs 1GiB":         func(h *host) { h.free = minFree - 1 },
	} {
		h := server("a", "10.0.0.1")
		if change(h); !fails(h.checkInstallable(), want) {
			t.Errorf("got %v, want %q", h.checkInstallable(), want)
		}
	}
}
