package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/requests"
)

// measureRelease measures the CPU time of a request beside the gateway of 1.3.0, which run.sh has built. The two take turns
// at the same port, in short runs, so that other load affects both alike.
func measureRelease(ctx context.Context, b *bench, dir string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}

	backend := &httpProxy{port: backendPort, command: []string{filepath.Join(b.work, "proxies", "nginx"), "-p", dir, "-e", "stderr", "-c", "backend.conf"}}
	stop, err := backend.start(ctx, dir, "1")
	if err != nil {
		return err
	}
	defer stop()

	release := &side{name: "1.3.0:"}
	for range b.m.runs {
		for _, page := range []string{"working", "failing"} {
			ours, ourErr := cpuOfRequest(ctx, b, self, dir, page)
			theirs, theirErr := cpuOfRequest(ctx, b, filepath.Join(b.work, "bench-1.3.0"), dir, page)
			if err := errors.Join(ourErr, theirErr); err != nil {
				return err
			}

			b.record(b.ours, "request-"+page+"-cpu", "CPU µs", ours)
			b.record(release, "request-"+page+"-cpu", "CPU µs", theirs)
			b.record(b.ours, "request-"+page+"-cpu-to-release", "", ours/theirs)
		}
	}

	return nil
}

// cpuOfRequest starts a bench as the gateway, and returns the microseconds that it uses for a request of a page.
func cpuOfRequest(ctx context.Context, b *bench, program, dir, page string) (float64, error) {
	p := &httpProxy{port: gatewayPort, command: []string{program, serveGatewayCommand}}
	stop, err := p.start(ctx, dir, "0")
	if err != nil {
		return 0, err
	}
	defer stop()

	url := fmt.Sprintf("http://localhost:%d/%s/orders/1043", p.port, page)
	wrk := exec.CommandContext(ctx, "taskset", "-c", "1", filepath.Join(b.work, "proxies", "wrk"), "-t1", "-c32", "-d2s", "-s", filepath.Join(dir, "report.lua"), url)
	before, beforeErr := p.cpu()
	out, err := output(wrk, wrk.Run)
	after, afterErr := p.cpu()
	if err := errors.Join(beforeErr, err, afterErr); err != nil {
		return 0, err
	}

	var all, bytes, micros, failed float64
	_, report, _ := strings.Cut(out, "report:")
	if _, err := fmt.Sscan(report, &all, &bytes, &micros, &failed); err != nil || all == 0 || (failed > 0) != (page == "failing") {
		return 0, fmt.Errorf("the answers are not those of a %s page:\n%s", page, out)
	}

	return (after - before) * 1e6 / all, nil
}

// requestSearch measures `skep requests` on a swarm whose store is full with a week, beside one that has an hour of the same.
func requestSearch(ctx context.Context, b *bench) error {
	const ofWeek, pages = 19_900, 40
	b.peer = nil

	for figures, age := range map[*side]time.Duration{b.ours: skepapi.RequestAge - time.Hour, {name: "an hour:"}: time.Hour} {
		if err := errors.Join(b.clear(), b.swarms(ctx, 1, 1)); err != nil {
			return err
		}
		h := b.ours.hosts[0]
		id, err := b.ours.runCLI(ctx, h, "service", "create", "--detach", "--quiet", "--no-resolve-image", "--name", "web", "skep/whoami")
		if err != nil {
			return err
		}

		var entries []requests.Entry
		for ago := age; ago > 0; ago -= skepapi.RequestAge / ofWeek {
			n := len(entries)
			entries = append(entries, requests.Entry{Client: uint8(n), Request: skepapi.Request{
				ID: fmt.Sprint("id", n), Time: time.Now().Add(-ago), Service: strings.TrimSpace(id), Status: 500,
				Method: "GET", Host: "site.test", Path: fmt.Sprintf("/page%d/%d", n%pages, n),
			}})
		}
		// The daemon reads the file at its first search.
		if err := requests.Open(filepath.Join(h.m.DataRoot(), "requests")).Add(entries); err != nil {
			return err
		}

		for range b.m.runs {
			for name, args := range map[string][]string{"requests-list": {"requests"}, "requests-find": {"requests", "--id", "id7"}} {
				began := time.Now()
				out, err := b.ours.runCLI(ctx, h, args...)
				if err != nil || !strings.Contains(out, "/page7/") {
					return errors.Join(err, fmt.Errorf("the search has not found the page:\n%s", out))
				}
				b.record(figures, name, "ms", float64(time.Since(began).Microseconds())/1000)
			}
		}
	}

	return nil
}
