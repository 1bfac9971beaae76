package doctor

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// These ports connect the hosts of a swarm.
const (
	clusterPort = 2377
	gossipPort  = 7946
	dataPort    = 4789
)

const dialTime = 2 * time.Second

// ports checks, on a host outside of a swarm, whether the swarm's ports are free. On a node, it
// checks whether the managers can be reached.
func (d *Doctor) ports(ctx context.Context, info swarm.Info) (found []Finding) {
	if info.LocalNodeState == swarm.LocalNodeStateInactive {
		return checkPortsFree(ctx)
	}
	data := dataPort
	if c := info.Cluster; c != nil && c.DataPathPort != 0 { // workers do not receive this information
		data = int(c.DataPathPort)
	}
	needs := fmt.Sprintf("TCP %d and %d, and UDP %d, %d and, for encrypted networks, %d and ESP", clusterPort, gossipPort, gossipPort, data, data+1)
	tunnelled := d.Underlay != nil && d.Underlay() != "" // the underlay carries all traffic except that of the cluster port
	if tunnelled {
		needs = fmt.Sprintf("TCP and UDP %d", clusterPort)
	}
	for _, m := range info.RemoteManagers {
		host, _, err := net.SplitHostPort(m.Addr)
		if err != nil || m.NodeID == info.NodeID {
			continue
		}
		addrs := []string{m.Addr}
		if !tunnelled {
			addrs = append(addrs, net.JoinHostPort(host, strconv.Itoa(gossipPort)))
		}
		for _, addr := range addrs {
			c, err := (&net.Dialer{Timeout: dialTime}).DialContext(ctx, "tcp", addr)
			if err == nil {
				c.Close()
				continue
			}
			found = append(found, Finding{Level: Error, Text: fmt.Sprintf("a manager cannot be reached at %s: %v", addr, err),
				Do: "check that its host is up, and that the firewalls in between allow " + needs})
		}
	}
	return found
}

// checkPortsFree returns a warning for each TCP port of a swarm on which this host cannot listen.
func checkPortsFree(ctx context.Context) (found []Finding) {
	var conf net.ListenConfig
	for _, port := range []int{clusterPort, gossipPort} {
		l, err := conf.Listen(ctx, "tcp", ":"+strconv.Itoa(port))
		if err == nil {
			l.Close()
			continue
		}
		found = append(found, Finding{Level: Warning, Text: fmt.Sprintf("TCP port %d, which a swarm needs, is not available: %v", port, err),
			Do: "stop the program that uses the port before you create or join a swarm"})
	}
	return found
}

// quorum reports how many managers the swarm can lose.
func (d *Doctor) quorum(ctx context.Context, info swarm.Info) []Finding {
	api, err := d.Member.Control()
	if err != nil {
		if info.ControlAvailable || info.Error != "" {
			return []Finding{{Level: Error, Text: info.Error}}
		}
		return []Finding{{Level: OK, Text: "this host is not a manager"}}
	}
	if len(d.Health.Details(health.SwarmReplaced)) > 0 || len(d.Health.Details(health.Removed)) > 0 {
		return nil // Examine reports that condition, with its own advice
	}
	nodes, err := api.Nodes.List(ctx, control.Filters{"role": {string(swarm.NodeRoleManager): true}})
	if err != nil {
		return judge(len(api.Raft.Members()), 0, err.Error())
	}
	if !hasLeader(nodes) { // only the leader knows which managers respond
		return judge(len(api.Raft.Members()), 0, cmp.Or(info.Error, errNoLeader.Error()))
	}
	all, up := 0, 0
	for _, n := range nodes {
		if n.ManagerStatus == nil {
			continue
		}
		all++
		if n.ManagerStatus.Reachability == swarm.ReachabilityReachable {
			up++
		}
	}
	found := judge(all, up, info.Error)
	if all == 1 && found[0].Level == Warning {
		found[0] = oneManager(api.Swarm.LocalBackups())
	}
	for _, r := range api.Nodes.Remarks() {
		found = append(found, Finding{Level: Warning, Text: r.Text, Do: r.Do})
	}
	return found
}

var errNoLeader = errs.Unavailablef("the swarm has no leader, so the states of its nodes are unknown")

func hasLeader(nodes []swarm.Node) bool {
	return slices.ContainsFunc(nodes, func(n swarm.Node) bool { return n.ManagerStatus != nil && n.ManagerStatus.Leader })
}

// judge returns the findings about the quorum of all managers, of which up are reachable. trouble is the swarm's error,
// or "".
func judge(all, up int, trouble string) []Finding {
	need := all/2 + 1
	switch {
	case trouble != "" && up == 0:
		return []Finding{{Level: Error, Text: fmt.Sprintf("there are %d managers, of which %d must answer, and the swarm has no leader: %s", all, need, trouble),
			Do: health.NoLeaderRemedy}}
	case up < need:
		return []Finding{{Level: Error, Text: fmt.Sprintf("%d of %d managers answer, and %d are needed for any change: %s", up, all, need, trouble),
			Do: health.NoLeaderRemedy}}
	case trouble != "":
		return []Finding{{Level: Error, Text: fmt.Sprintf("%d of %d managers answer, but this one does not work: %s", up, all, trouble),
			Do: "check that this host can write to its disk and reaches the leader; do not stop another manager until then"}}
	case up < all:
		return []Finding{{Level: Warning, Text: fmt.Sprintf("%d of %d managers answer, and the quorum is %d", up, all, need),
			Do: "start the other managers or repair their disks; if they are permanently lost, remove them with 'skep node demote' and then 'skep node rm'"}}
	case all == 1:
		return []Finding{oneManager(nil)}
	case all%2 == 0:
		return []Finding{{Level: Warning, Text: fmt.Sprintf("there are %d managers, which tolerate no more failures than %d managers would", all, all-1),
			Do: addManagers}}
	}
	return nil
}

const addManagers = "add managers with 'skep node promote' (an odd number: three tolerate the loss of one)"

// oneManager returns the warning for a swarm with a single manager.
func oneManager(backups []*cluster.Backup) Finding {
	f := Finding{Level: Warning, Text: "there is one manager: while it is down the swarm cannot be changed", Do: addManagers}
	if !slices.ContainsFunc(backups, func(b *cluster.Backup) bool {
		return b.Kind == cluster.BackupSwarm && b.State == cluster.BackupDone && b.Swarm == ""
	}) {
		f.Text += ", and its disk has the only copy of the swarm's state"
		f.Do += ", and add a backup target or make backups with 'skep swarm backup'"
	}
	return f
}
