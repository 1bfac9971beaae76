package feedserver

import (
	"context"
	"encoding/json"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/limit/poll"
)

const checkTimeout = 4 * time.Second // allows for two lost SYNs

// checkPeers connects to the gateways that the leader names and reports the results, until ctx ends.
func (s *Server) checkPeers(ctx context.Context) {
	var checks []feed.Check
	for pause := time.Second; poll.Sleep(ctx, pause) == nil; pause = min(2*pause, feed.CheckInterval) {
		next, err := s.reportChecks(ctx, s.reached.check(ctx, checks))
		if err != nil {
			s.cfg.Log.Debug("checks of gateways not reported", "err", err)
		} else if !slices.Equal(next, checks) {
			checks, pause = next, time.Second/2
		}
	}
}

func (s *Server) reportChecks(ctx context.Context, results []feed.Check) (next []feed.Check, err error) {
	ctx, cancel := context.WithTimeout(ctx, feed.CheckInterval)
	defer cancel()
	body, err := json.Marshal(results)
	if err != nil {
		return nil, err
	}
	answer, err := s.cfg.Storage(ctx, cluster.StorageRequest{Op: cluster.StorageCall, Key: feed.CallChecks, Data: body})
	if err == nil && len(answer) == 1 {
		err = json.Unmarshal(answer[0].Data, &next)
	}
	return next, err
}

// reachedPorts are those that have accepted a connection of this node at some time.
type reachedPorts struct{ addrs sync.Map }

// check returns no result for a port that was never reached, since a firewall may admit only a load balancer.
func (r *reachedPorts) check(ctx context.Context, checks []feed.Check) (results []feed.Check) {
	for _, c := range checks {
		conn, err := (&net.Dialer{Timeout: checkTimeout, KeepAlive: -1}).DialContext(ctx, "tcp", c.Addr.String())
		if c.Failed = err != nil; !c.Failed {
			conn.Close()
			r.addrs.Store(c.Addr, true)
		}
		if _, reached := r.addrs.Load(c.Addr); reached {
			results = append(results, c)
		}
	}
	return results
}
