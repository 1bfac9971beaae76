package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/skep-dev/skep/internal/cluster"
)

// sites measures what watching sites costs beside an earlier skep: three idle managers with a gateway each, and the CPU time
// of a gateway's process for a request.
func sites(ctx context.Context, b *bench) error {
	if os.Getenv("PEER") == "" {
		return errors.New("name an earlier skep with PEER=FILE")
	}
	b.paired = true
	err := restAfter(ctx, b, "gateway enable --no-acme",
		"service create --quiet --no-resolve-image --name site --http-host site.test --http-tls off --constraint node.hostname==h1 skep/whoami")
	if err != nil {
		return err
	}
	return b.each(ctx, func(_ int, s *side) error {
		const clients, each = 16, 2000
		gateway, err := s.hosts[0].gatewayProcess()
		if err != nil {
			return err
		}
		before, errBefore := gateway.cpu()
		var group sync.WaitGroup
		failures := make([]error, clients)
		for i := range clients {
			group.Go(func() { failures[i] = visit(ctx, s.hosts[0], each) })
		}
		group.Wait()
		after, errAfter := gateway.cpu()
		b.record(s, "sites-request-cpu", "CPU µs", (after-before)*1e6/(clients*each))
		return errors.Join(append(failures, errBefore, errAfter)...)
	})
}

// gatewayProcess finds the gateway among the processes in the host's cgroup.
func (h *host) gatewayProcess() (*httpProxy, error) {
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range processes {
		cgroup, _ := os.ReadFile(dir + "/cgroup") // the process may have ended
		if !strings.Contains(string(cgroup), h.cgroup+"/") {
			continue
		}
		if _, err := os.Stat(dir + "/root" + cluster.GatewaySocket); err == nil {
			pid, err := strconv.Atoi(filepath.Base(dir))
			return &httpProxy{pid: pid}, err
		}
	}
	return nil, fmt.Errorf("%s runs no gateway", h.name)
}

// visit requests the site n times on one connection.
func visit(ctx context.Context, h *host, n int) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+h.addr, nil)
	if err != nil {
		return err
	}
	req.Host = "site.test"
	transport := &http.Transport{}
	defer transport.CloseIdleConnections()
	for range n {
		resp, err := transport.RoundTrip(req)
		if err != nil {
			return err
		}
		io.Copy(io.Discard, resp.Body)
		if resp.Body.Close(); resp.StatusCode != http.StatusOK {
			return fmt.Errorf("the site answers %s", resp.Status)
		}
	}
	return nil
}
