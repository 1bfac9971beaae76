package feedserver

import (
	"context"
	"encoding/json"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/gatewayapi/visit"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// maxVisits limits the visits of sites that are under way or not yet reported.
const maxVisits = 64

// checkPeers makes the checks that the leader names and reports the results, until ctx ends.
func (s *Server) checkPeers(ctx context.Context) {
	var checks []feed.Check
	visited, visiting := make(chan feed.Check, maxVisits), 0
	for pause := time.Second; poll.Sleep(ctx, pause) == nil; pause = min(2*pause, feed.CheckInterval) {
		results := makeChecks(ctx, s.cfg.Dial, checks)
		for range len(visited) {
			results, visiting = append(results, <-visited), visiting-1
		}
		next, err := s.reportChecks(ctx, results)
		if err != nil {
			s.cfg.Log.Debug("checks of gateways not reported", "err", err)
			continue
		}
		for _, c := range next {
			if c.Kind == feed.CheckSite && visiting < maxVisits {
				visiting++
				go func() {
					c.Visit = s.cfg.Dial.Visit(ctx, c.Addr, c.URL)
					visited <- c
				}()
			}
		}
		if next = slices.DeleteFunc(next, func(c feed.Check) bool { return c.Kind == feed.CheckSite }); !slices.Equal(next, checks) {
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
	answer, err := s.cfg.Storage(ctx, nodeapi.StorageRequest{Op: nodeapi.StorageCall, Key: feed.CallChecks, Data: body})
	if err == nil && len(answer) == 1 {
		err = json.Unmarshal(answer[0].Data, &next)
	}
	return next, err
}

// makeChecks returns the results of checks. It has none for a kind that it does not know.
func makeChecks(ctx context.Context, dial visit.Dialer, checks []feed.Check) []feed.Check {
	results := make([]feed.Check, len(checks))

	var all sync.WaitGroup
	for i, c := range checks {
		all.Go(func() {
			switch c.Kind {
			case feed.CheckLink:
				c.Failed = linkIsDown(c.Addr.Addr())
			case feed.CheckGateway:
				c.Failed = !dial.IsGateway(ctx, c.Addr)
			case feed.CheckPort, feed.CheckPublished:
				c.Failed = !dial.Connects(ctx, c.Addr)
			default:
				return
			}
			results[i] = c
		})
	}
	all.Wait()

	return slices.DeleteFunc(results, func(c feed.Check) bool { return c.Kind == "" })
}

// linkIsDown reports whether an address is on an interface that is down or has no carrier.
func linkIsDown(addr netip.Addr) bool {
	links, _ := net.Interfaces() // after an error, the checks of other nodes decide
	return slices.ContainsFunc(links, func(l net.Interface) bool {
		if l.Flags&net.FlagRunning != 0 {
			return false
		}
		addrs, _ := l.Addrs()
		return slices.ContainsFunc(addrs, func(a net.Addr) bool {
			own, is := a.(*net.IPNet)
			return is && own.IP.Equal(addr.AsSlice())
		})
	})
}
