package doctor

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"syscall"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Published ports are tested on every node, with a limit for simultaneous connections.
const (
	maxDials   = 512
	dialAtOnce = 64
)

// judgeServices returns the problems that nodes have found when they connected to services in their
// networks. Nodes with the same problem share a finding.
func judgeServices(probesByNode map[string][]skepapi.ServiceProbe, services []swarm.Service, name func(string) string) []Finding {
	type complaint struct{ about, text string }
	nodesOf := map[complaint][]string{}
	tested := map[string]bool{}
	for node, probes := range probesByNode {
		for _, p := range probes {
			tested[p.Service] = true
			if p.Name != "" { // why the name did not resolve
				c := complaint{"names", fmt.Sprintf("the name %s does not resolve in the network %s: %s", p.Service, p.Network, p.Name)}
				nodesOf[c] = append(nodesOf[c], name(node))
			}
			if p.Address != "" { // why the service did not answer
				c := complaint{"services", fmt.Sprintf("%s does not answer in the network %s: %s", p.Service, p.Network, p.Address)}
				nodesOf[c] = append(nodesOf[c], name(node))
			}
		}
	}
	var found []Finding
	for _, s := range services {
		if st := s.ServiceStatus; st != nil && st.DesiredTasks > 0 && st.RunningTasks == 0 && !cluster.Job(&s.Spec) {
			found = append(found, Finding{About: "services", Level: Warning, Text: s.Spec.Name + " has no running task",
				Do: "find the reason with: skep service ps --no-trunc " + s.Spec.Name})
		}
	}
	for c, nodes := range nodesOf {
		slices.Sort(nodes)
		f := Finding{About: c.about, Level: Error, Text: fmt.Sprintf("from containers on %s, %s", list(nodes), c.text),
			Do: "check that the service listens on all addresses (0.0.0.0), and that no firewall in the containers drops the packets"}
		if c.about == "names" {
			f.Do = "read the daemon's log on these nodes, and check whether the containers have their own resolv.conf or firewall rules"
		}
		found = append(found, f)
	}
	for _, x := range [][2]string{{"names", "containers resolve the names of services (%d tested)"},
		{"services", "services accept connections from containers (%d tested)"}} {
		if !slices.ContainsFunc(found, func(f Finding) bool { return f.About == x[0] }) {
			found = append(found, Finding{About: x[0], Level: OK, Text: fmt.Sprintf(x[1], len(tested))})
		}
	}
	slices.SortFunc(found, compareFindings)
	return found
}

// publishedPort is a published port of a node.
type publishedPort struct{ service, node, addr string }

// askMesh connects to the published TCP ports of each node, as external clients do. It skips those that are only for some
// addresses or clients.
func askMesh(ctx context.Context, nodes []swarm.Node, services []swarm.Service) []Finding {
	name := nodeNames(nodes)
	var todo []publishedPort
	for _, s := range services {
		if s.ServiceStatus == nil || s.ServiceStatus.RunningTasks == 0 {
			continue
		}
		publishing, _ := cluster.PublishingOf(s.Spec.Labels) // the managers have checked the labels
		for _, p := range s.Endpoint.Ports {
			if p.Protocol != network.TCP || cluster.HostPort(p) || len(publishing.Where(p))+len(publishing.From()) > 0 {
				continue
			}
			for _, n := range nodes {
				if n.Status.State == swarm.NodeStateReady {
					todo = append(todo, publishedPort{s.Spec.Name, name(n.ID), net.JoinHostPort(n.Status.Addr, strconv.Itoa(int(p.PublishedPort)))})
				}
			}
		}
	}
	rand.Shuffle(len(todo), func(i, j int) { todo[i], todo[j] = todo[j], todo[i] })
	todo = todo[:min(len(todo), maxDials)]
	failures := tryPorts(ctx, todo)
	if len(failures) == 0 {
		return []Finding{{About: "mesh", Level: OK,
			Text: fmt.Sprintf("published ports accept connections from this host on every node (%d tested)", len(todo))}}
	}
	return judgeMesh(failures)
}

// tryPorts tries to connect to the ports and returns the errors.
func tryPorts(ctx context.Context, ports []publishedPort) map[publishedPort]error {
	var mu sync.Mutex
	var work errgroup.Group
	work.SetLimit(dialAtOnce)
	failures := map[publishedPort]error{}
	for _, p := range ports {
		work.Go(func() error {
			c, err := (&net.Dialer{Timeout: dialTime}).DialContext(ctx, "tcp", p.addr)
			if err == nil {
				return c.Close()
			}
			mu.Lock()
			defer mu.Unlock()
			failures[p] = err
			return nil
		})
	}
	_ = work.Wait()
	return failures
}

// judgeMesh returns the findings for published ports that have not accepted a connection. Nodes with the same
// problem share a finding.
func judgeMesh(failures map[publishedPort]error) (found []Finding) {
	type group struct {
		service, port string
		refused       bool
	}
	groups := map[group][]string{}
	for d, err := range failures {
		_, port, _ := net.SplitHostPort(d.addr)
		g := group{d.service, port, errors.Is(err, syscall.ECONNREFUSED)}
		groups[g] = append(groups[g], d.node)
	}
	for g, nodes := range groups {
		slices.Sort(nodes)
		f := Finding{About: "mesh", Level: Error, Text: fmt.Sprintf("port %s of %s cannot be reached from this host on %s", g.port, g.service, list(nodes)),
			Do: "allow the port in the firewalls of these nodes, and correct any other error in this list"}
		if g.refused {
			f.Text = fmt.Sprintf("port %s of %s refuses connections on %s", g.port, g.service, list(nodes))
			f.Do = "check that the service listens on the target port, and on all addresses (0.0.0.0)"
		}
		found = append(found, f)
	}
	slices.SortFunc(found, compareFindings)
	return found
}
