package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// watchedSites are deployed side by side, since each deploy waits for the shortest watch that there is.
const watchedSites = 20

const watchedStack = `services:
  web:
    image: %q
    command: [bench, serve]
    hostname: version%d
    stop_signal: SIGTERM
    deploy:
      replicas: 3
      labels: {skep.http.host: %s.test, skep.http.port: "80", skep.http.tls: "off", skep.update.watch: 1m}
`

// goodRun counts what happens to the sites of goodDeploys.
type goodRun struct {
	*side
	dir string

	deploys, failed, undone  atomic.Int64
	requests, failedRequests atomic.Int64
}

// goodDeploys counts the deploys of working versions that fail or are undone, while visitors use the sites and processes
// spin.
func goodDeploys(ctx context.Context, b *bench) error {
	deploys, deploysErr := envInt("DEPLOYS", 200)
	spinners, spinnersErr := envInt("SPINNERS", 10)
	dir, dirErr := os.MkdirTemp("", "skep-bench-good-")
	defer os.RemoveAll(dir)

	b.peer = nil
	if err := cmp.Or(deploysErr, spinnersErr, dirErr, b.swarms(ctx, 3, 3)); err != nil {
		return err
	}

	g := &goodRun{side: b.ours, dir: dir}
	if _, err := g.runCLI(ctx, g.hosts[0], "gateway", "enable", "--no-acme"); err != nil {
		return err
	}
	for site := range watchedSites {
		if err := g.deploy(ctx, siteName(site), 0); err != nil {
			return err
		}
	}

	if err := g.updateUnderLoad(ctx, deploys, spinners); err != nil {
		return err
	}

	b.record(b.ours, "good-deploys", "deploys", float64(g.deploys.Load()))
	b.record(b.ours, "good-deploys-failed", "deploys", float64(g.failed.Load()))
	b.record(b.ours, "good-deploys-undone", "deploys", float64(g.undone.Load()))
	b.record(b.ours, "good-deploys-requests", "requests", float64(g.requests.Load()))
	b.record(b.ours, "good-deploys-requests-failed", "requests", float64(g.failedRequests.Load()))

	return nil
}

func siteName(site int) string { return fmt.Sprint("site", site) }

// updateUnderLoad spreads a number of deploys over the sites.
func (g *goodRun) updateUnderLoad(ctx context.Context, deploys, spinners int) error {
	loaded, unload := context.WithCancel(ctx)
	var load sync.WaitGroup
	defer load.Wait()
	defer unload()

	for range spinners {
		load.Go(func() { _ = exec.CommandContext(loaded, "sh", "-c", "while :; do :; done").Run() }) // ends with loaded
	}

	var updates errgroup.Group
	for site := range watchedSites {
		load.Go(func() { g.visit(loaded, g.hosts[site%len(g.hosts)], siteName(site)) })
		updates.Go(func() error {
			for version := site; version < deploys; version += watchedSites {
				if err := g.update(ctx, siteName(site), version+1); err != nil {
					return err
				}
			}
			return nil
		})
	}

	return updates.Wait()
}

func (g *goodRun) deploy(ctx context.Context, stack string, version int) error {
	project := filepath.Join(g.dir, stack)
	if err := write(project, "compose.yaml", fmt.Sprintf(watchedStack, imageName, version, stack)); err != nil {
		return err
	}

	_, err := g.runCLI(ctx, g.hosts[0], deployArgs(project)...)
	return err
}

// update deploys a version, and counts the result. It returns an error only if that cannot be read.
func (g *goodRun) update(ctx context.Context, stack string, version int) error {
	g.deploys.Add(1)
	failure := g.deploy(ctx, stack, version)
	if failure == nil {
		return nil
	}

	g.failed.Add(1)
	fmt.Fprintln(os.Stderr, failure)

	var h skepapi.History
	if err := g.hosts[0].call(ctx, "GET", "/skep/stacks/"+stack+"/revisions", nil, &h); err != nil {
		return err
	}
	if h.Revisions.Newest().Cause == cluster.ByAutoRollback {
		g.undone.Add(1)
	}

	return nil
}

// visit requests a site at the gateway of a host until ctx ends.
func (g *goodRun) visit(ctx context.Context, h *host, stack string) {
	client := &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{}}
	defer client.CloseIdleConnections()

	req, _ := http.NewRequest(http.MethodGet, "http://"+h.addr, nil) // the URL is valid
	req.Host = stack + ".test"

	for pause(ctx, 200*time.Millisecond) == nil {
		resp, err := client.Do(req)
		if err == nil {
			_, err = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
		}

		g.requests.Add(1)
		if err != nil || resp.StatusCode != http.StatusOK {
			g.failedRequests.Add(1)
		}
	}
}
