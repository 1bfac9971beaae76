package doctor

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// KindProbe is the kind of stream by which managers request network tests from nodes.
const KindProbe = "probe"

const (
	maxTries     = 5 // rounds of a test, to find the maximum packet size of each path
	probeTimeout = 15 * time.Second
	// maxSkew is how much later than the first node another may answer, and still have tested at the same time.
	maxSkew = 1500 * time.Millisecond
)

// ServeProbe returns the handler for requests of network tests.
func ServeProbe(probe func(context.Context, skepapi.Probe) (skepapi.Probed, error)) func(context.Context, func(any) error, func([]byte) error) error {
	return func(ctx context.Context, decode func(any) error, send func([]byte) error) error {
		var req skepapi.Probe
		if err := decode(&req); err != nil {
			return errs.Invalidf("probe: %v", err)
		}
		found, err := probe(ctx, req)
		if err != nil {
			return err
		}
		b, err := json.Marshal(found)
		if err != nil {
			return err
		}
		return send(b)
	}
}

// Nodes sends requests to nodes.
type Nodes interface {
	Ask(ctx context.Context, nodeID, kind string, req any) ([]byte, error)
}

// ExamineNetwork tests the swarm's networks: all nodes send packets to each other and connect to
// services. It returns what fails, after the known problems of the nodes' networks.
// Error kind: Unavailable, if this node is not a manager.
func (d *Doctor) ExamineNetwork(ctx context.Context, known []skepapi.ProblemStatus) ([]Finding, error) {
	api, err := d.Member.Control()
	if err != nil {
		return nil, err
	}
	nodes, err := api.Nodes.List(ctx, nil)
	if err != nil {
		return nil, err
	}
	if !hasLeader(nodes) {
		return nil, errNoLeader
	}
	services, err := api.Services.List(ctx, nil, true)
	if err != nil {
		return nil, err
	}
	var mesh []Finding
	var asking sync.WaitGroup
	asking.Go(func() { mesh = askMesh(ctx, nodes, services) })
	found, test, err := d.examinePaths(ctx, api.Swarm, nodes, rand.Uint64(), true)
	asking.Wait()
	if err != nil {
		return nil, err
	}
	if api.Raft.IsLeader() {
		d.Health.Replace(health.Path, conditions(found))
	}
	ofHosts := hostFindings(known)
	pathsBroken := slices.ContainsFunc(found, func(f Finding) bool { return f.Level == Error })
	serviceFindings := append(judgeServices(test.services, services, nodeNames(nodes)), mesh...)
	for i := range serviceFindings {
		switch {
		case serviceFindings[i].Level != Error:
		case len(ofHosts) > 0:
			serviceFindings[i].Do = "correct the problems of the hosts first, then run this check again"
		case pathsBroken:
			serviceFindings[i].Do = "repair the network between the nodes first, then run this check again"
		}
	}
	found = append(found, serviceFindings...)
	overlapping := overlapFindings(api)
	for i := range found {
		if len(overlapping) > 0 && found[i].Level == Error {
			found[i].Do = "remove the overlap of subnets first; if that does not help, " + found[i].Do
		}
	}
	return printable(slices.Concat(ofHosts, overlapping, found)), nil
}

// hostFindings returns the known problems that break the networks of a node.
func hostFindings(known []skepapi.ProblemStatus) []Finding {
	known = slices.DeleteFunc(slices.Clone(known), func(p skepapi.ProblemStatus) bool {
		return p.Severity == skepapi.SeverityNote || p.Condition == string(health.Path) // paths are tested again
	})
	found := slices.Concat(findingsOf(known, "network"), findingsOf(known, "firewall"), findingsOf(known, "ports"))
	for i := range found {
		if found[i].About = "hosts"; found[i].Condition == string(health.ForwardingOff) {
			found[i].Level = Error // a single host may do without it, but the routing mesh cannot
		}
	}
	return found
}

// conditions returns the texts and remedies of the findings about paths, by the problems that they describe.
func conditions(found []Finding) map[string]string {
	all := map[string]string{}
	for _, f := range found {
		if f.Key != "" {
			all[f.Key] = f.Text + "; " + f.Do
		}
	}
	return all
}

// examinePaths tests the paths between nodes and, if services is set, the services. In a large swarm, seed selects the paths.
func (d *Doctor) examinePaths(ctx context.Context, sw *control.Swarm, nodes []swarm.Node, seed uint64, services bool) ([]Finding, *networkTest, error) {
	c, err := sw.Local(ctx)
	if err != nil {
		return nil, nil, err
	}
	unlock, err := d.testing.Lock(ctx, "")
	if err != nil {
		return nil, nil, err
	}
	defer unlock()
	var up []string
	var found []Finding
	name := nodeNames(nodes)
	for _, n := range nodes {
		if n.Status.State == swarm.NodeStateReady {
			up = append(up, n.ID)
			continue
		}
		found = append(found, Finding{About: "nodes", Level: Warning, Text: fmt.Sprintf("node %s is %s and was not tested", name(n.ID), n.Status.State),
			Do: "start its host and daemon, or remove it: skep node rm " + name(n.ID)})
	}
	l := networkTest{nodes: d.Nodes, paths: paths{}, failed: map[string]error{}, services: map[string][]skepapi.ServiceProbe{}}
	rand.New(rand.NewPCG(seed, 0)).Shuffle(len(up), func(i, j int) { up[i], up[j] = up[j], up[i] })
	l.run(ctx, up, services)
	for _, id := range slices.Sorted(maps.Keys(l.failed)) {
		found = append(found, Finding{About: "nodes", Level: Warning, Text: fmt.Sprintf("node %s did not run the network test: %v", name(id), l.failed[id]),
			Do: "read its daemon's log"})
	}
	pathFindings := printable(l.paths.judge(int(cmp.Or(c.DataPathPort, dataPort)), name))
	for i, f := range pathFindings {
		if (f.About == "underlay" || f.About == "vxlan") && d.Underlay != nil && d.Underlay() != "" {
			pathFindings[i].Do = fmt.Sprintf("check that the hosts are up, that firewalls between them allow UDP port %d, and that their own "+
				"admit the swarm's ports on the interface skep-wg; 'skep node add' with their names does that for ufw and firewalld", clusterPort)
		}
	}
	return append(found, l.paths.withPassed(pathFindings, len(up))...), &l, nil
}

// nodeNames returns a function that returns a node's host name or, if several nodes have the same one,
// its id.
func nodeNames(nodes []swarm.Node) func(id string) string {
	names, count := map[string]string{}, map[string]int{}
	for _, n := range nodes {
		names[n.ID] = n.Description.Hostname
		count[n.Description.Hostname]++
	}
	return func(id string) string {
		if name := names[id]; name != "" && count[name] == 1 {
			return name
		}
		return id
	}
}

// networkTest is one test of the paths between nodes.
type networkTest struct {
	nodes    Nodes
	paths    paths
	failed   map[string]error // errors of nodes that did not answer
	services map[string][]skepapi.ServiceProbe
}

// run repeats the test until the maximum packet size of each path is known, or maxTries is reached.
func (l *networkTest) run(ctx context.Context, nodes []string, services bool) {
	todo := ring(nodes)
	for range maxTries {
		if len(todo) == 0 {
			return
		}
		results := l.request(ctx, todo, services)
		services = false // only the first round tests services
		for id, p := range results {
			l.services[id] = append(l.services[id], p.Services...)
		}
		l.paths.take(results)
		todo = l.paths.todo()
	}
}

// targets has the nodes to which each node sends packets. A node without any only receives.
type targets map[string][]skepapi.ProbeTarget

// ring lets each node send to the following nodes in a ring. The packets have the smallest size and
// the largest, for which 0 stands. In a large swarm, one test does not include all pairs of nodes.
func ring(nodes []string) targets {
	all := targets{}
	for i, from := range nodes {
		all[from] = nil
		for j := 1; j < len(nodes) && j <= skepapi.MaxProbed; j++ {
			all[from] = append(all[from], skepapi.ProbeTarget{Node: nodes[(i+j)%len(nodes)], Sizes: []int{smallest, 0}})
		}
	}
	return all
}

// todo returns the paths and packet sizes to test next.
func (ps paths) todo() targets {
	all := targets{}
	for _, w := range slices.SortedFunc(maps.Keys(ps), way.compare) {
		sizes := ps[w].next()
		if len(sizes) == 0 || slices.ContainsFunc(all[w.from], func(t skepapi.ProbeTarget) bool { return t.Node == w.to }) {
			continue // test one network of a pair at a time
		}
		all[w.from] = append(all[w.from], skepapi.ProbeTarget{Node: w.to, Sizes: sizes})
		if _, listens := all[w.to]; !listens {
			all[w.to] = nil
		}
	}
	return all
}

// request sends the request to all nodes at the same time, because they only receive packets during a
// test.
func (l *networkTest) request(ctx context.Context, all targets, services bool) map[string]*skepapi.Probed {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	run := ident.New()
	results := map[string]*skepapi.Probed{}
	var first time.Time // of the first result
	var mu sync.Mutex
	var asking sync.WaitGroup
	for id, to := range all {
		asking.Go(func() {
			b, err := l.nodes.Ask(ctx, id, KindProbe, skepapi.Probe{Run: run, Node: id, To: to, Services: services})
			p := new(skepapi.Probed)
			if err == nil {
				err = json.Unmarshal(b, p)
			}
			mu.Lock()
			defer mu.Unlock()
			if err == nil && !services { // connections to services take different times
				if first = cmp.Or(first, time.Now()); time.Since(first) > maxSkew {
					err = errs.Unavailablef("it was too busy to test together with the others")
				}
			}
			if err != nil {
				l.failed[id] = err
				return
			}
			results[id] = p
		})
	}
	asking.Wait()
	return results
}
