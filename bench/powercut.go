package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// gatewayHostLost cuts the power of a worker that serves a site, while visitors use the gateway of another host. No request
// should take more than a second longer than the node needs to be Down.
func gatewayHostLost(ctx context.Context, b *bench) error {
	b.peer = nil // Docker has no gateway
	if err := b.swarms(ctx, 3, 1); err != nil {
		return err
	}
	if _, err := b.ours.runCLI(ctx, b.ours.hosts[0], "gateway", "enable", "--no-acme"); err != nil {
		return err
	}

	return b.each(ctx, func(run int, s *side) error {
		lead, victim := s.hosts[0], s.hosts[1+run%2]
		id, err := lead.startSite(ctx, uint64(len(s.hosts)))
		if err != nil {
			return err
		}

		stopGETs := lead.visitSteadily(ctx, http.MethodGet, nil)
		stopPOSTs := lead.visitSteadily(ctx, http.MethodPost, make([]byte, 20_000))
		down, err := s.cutUntilDown(ctx, lead, victim)
		gets, posts := stopGETs(), stopPOSTs()
		if err != nil {
			return err
		}

		b.record(s, "gateway-host-lost-node-down", "s", down.Seconds())
		b.recordWorst(s, "gateway-host-lost-slowest-get", "s", gets.slowest.Seconds())
		b.recordWorst(s, "gateway-host-lost-slowest-post", "s", posts.slowest.Seconds())
		b.recordWorst(s, "gateway-host-lost-beyond-down", "s", max(0, max(gets.slowest, posts.slowest)-down).Seconds())
		b.recordWorst(s, "gateway-host-lost-failed-gets", "requests", float64(gets.failed))
		b.recordWorst(s, "gateway-host-lost-failed-posts", "requests", float64(posts.failed))

		if err := lead.call(ctx, "DELETE", "/services/"+id, nil, nil); err != nil {
			return err
		}
		if err := s.start(ctx, victim); err != nil {
			return err
		}
		return s.waitReady(ctx, lead)
	})
}

// startSite creates a service with the host name site.test and a task on each of the n hosts, and waits until they run.
func (h *host) startSite(ctx context.Context, n uint64) (id string, err error) {
	spec := service("site", n)
	spec.Labels = map[string]string{"skep.http.host": "site.test", "skep.http.tls": "off"}
	spec.TaskTemplate.ContainerSpec.Args = []string{"bench", "serve"}
	spec.TaskTemplate.Placement = &swarm.Placement{MaxReplicas: 1}

	id, err = h.create(ctx, spec)
	if err != nil {
		return "", err
	}
	return id, h.waitRunning(ctx, id, n)
}

// cutUntilDown cuts the power of victim, and returns the time until lead shows its node as Down. It leaves visitors
// three seconds before and after that.
func (s *side) cutUntilDown(ctx context.Context, lead, victim *host) (time.Duration, error) {
	const margin = 3 * time.Second
	node, err := victim.nodeID(ctx)
	if err != nil {
		return 0, err
	}
	if err := pause(ctx, margin); err != nil {
		return 0, err
	}

	began := time.Now()
	if err := s.cut(ctx, victim); err != nil {
		return 0, err
	}
	err = await(ctx, fmt.Sprint(victim.name, " down"), 20*time.Millisecond, func() (bool, error) {
		var n swarm.Node
		err := lead.call(ctx, "GET", "/nodes/"+node, nil, &n)
		return n.Status.State == swarm.NodeStateDown, err
	})
	down := time.Since(began)
	if err != nil {
		return 0, err
	}

	return down, pause(ctx, margin)
}

// visits sums up the requests of some visitors.
type visits struct {
	slowest time.Duration
	failed  int
}

// visitSteadily starts eight visitors with kept connections. stop waits for their open requests.
func (h *host) visitSteadily(ctx context.Context, method string, body []byte) (stop func() visits) {
	const visitors = 8
	client := &http.Client{Timeout: 2 * time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: visitors}}
	sending, cancel := context.WithCancel(ctx)

	var group sync.WaitGroup
	var mu sync.Mutex
	var sum visits
	for range visitors {
		group.Go(func() {
			for pause(sending, 20*time.Millisecond) == nil {
				began := time.Now()
				served := h.requestSite(ctx, client, method, body)

				mu.Lock()
				sum.slowest = max(sum.slowest, time.Since(began))
				if !served {
					sum.failed++
				}
				mu.Unlock()
			}
		})
	}

	return func() visits {
		cancel()
		group.Wait()
		client.CloseIdleConnections()
		return sum
	}
}

// requestSite reports whether site.test answers a request at the host's gateway with status 200.
func (h *host) requestSite(ctx context.Context, client *http.Client, method string, body []byte) bool {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+h.addr, bytes.NewReader(body))
	if err != nil {
		return false
	}
	req.Host = "site.test"

	resp, err := client.Do(req)
	if err != nil {
		return false
	}
	defer resp.Body.Close()

	_, err = io.Copy(io.Discard, resp.Body)
	return err == nil && resp.StatusCode == http.StatusOK
}
