package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// dashboard measures what the web page costs a manager: its memory after a visit, and with 100 stacks, 1,000 services
// and 10,000 running tasks the time until Chromium has the first page and the CPU time for each open page. There is no
// peer, so memory and CPU time are differences to the same manager without the page.
func dashboard(ctx context.Context, b *bench) error {
	const nodes, services, inStack, each = 100, 1000, 10, 10
	s := b.ours
	if err := s.create(ctx, 1); err != nil {
		return err
	}
	h := s.hosts[0]
	token, err := h.largeSwarm(ctx)
	if err != nil {
		return err
	}
	if err := b.dashboardMemory(ctx, h); err != nil {
		return err
	}
	workers, err := joinFakeNodes(ctx, h.addr+":2377", token, nodes)
	if err != nil {
		return err
	}
	defer workers.leave()
	g, creating := errgroup.WithContext(ctx)
	g.SetLimit(writers)
	for i := range services {
		g.Go(func() error {
			stack := fmt.Sprintf("app%03d", i/inStack)
			spec := service(fmt.Sprint(stack, "_service", i%inStack), each)
			spec.Labels = map[string]string{"com.docker.stack.namespace": stack}
			id, err := h.create(creating, spec)
			if err != nil {
				return err
			}
			return h.waitRunning(creating, id, each)
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for range b.m.runs {
		if err := b.waitIdle(ctx); err != nil {
			return err
		}
		if err := b.dashboardList(ctx, h, "app000"); err != nil {
			return err
		}
	}
	return b.dashboardCPU(ctx, h)
}

// dashboardMemory measures how much more memory an idle manager has after the page was enabled and visited.
func (b *bench) dashboardMemory(ctx context.Context, h *host) error {
	idle := func() (float64, error) {
		if err := pause(ctx, 45*time.Second); err != nil { // cached lists are dropped after 30 s
			return 0, err
		}
		return h.memory()
	}
	before, err := idle()
	if err != nil {
		return err
	}
	if _, err := b.ours.runCLI(ctx, h, "access", "enable"); err != nil {
		return err
	}
	page, err := b.openPage(ctx, h, "first", "text/html")
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, page)
	page.Close()
	if err != nil {
		return err
	}
	after, err := idle()
	b.record(b.ours, "dashboard-memory", "MB", after-before)
	return err
}

// dashboardList measures how long Chromium takes for the first page, from a `skep dashboard` that has nothing
// cached. The link works once, so a second visit gets a short error page. Its time is that of starting Chromium.
func (b *bench) dashboardList(ctx context.Context, h *host, firstStack string) error {
	ctx, stop := context.WithCancel(ctx)
	server := exec.CommandContext(ctx, b.ours.cli, "-H", "unix://"+h.m.Socket(), "dashboard", "--no-browser")
	out, err := server.StdoutPipe()
	if err == nil {
		err = server.Start()
	}
	if err != nil {
		stop()
		return err
	}
	defer server.Wait()
	defer stop()
	link := ""
	for lines := bufio.NewScanner(out); link == "" && lines.Scan(); {
		link = regexp.MustCompile(`http://127\.0\.0\.1:\S+`).FindString(lines.Text())
	}
	if _, err := loadInChromium(ctx, "about:blank", "<html>"); err != nil { // reads its files into the page cache
		return err
	}
	list, err := loadInChromium(ctx, link, firstStack)
	if err != nil {
		return err
	}
	empty, err := loadInChromium(ctx, link, "signs in one browser")
	b.record(b.ours, "dashboard-list", "s", (list - empty).Seconds())
	return err
}

// loadInChromium returns the time until a new Chromium has loaded a page, which must contain a text.
func loadInChromium(ctx context.Context, url, text string) (time.Duration, error) {
	profile, err := os.MkdirTemp("", "skep-bench-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(profile)
	began := time.Now()
	page, err := exec.CommandContext(ctx, "chromium", "--headless", "--no-sandbox", "--disable-gpu", "--no-first-run", "--disable-sync",
		"--disable-background-networking", "--disable-component-update", "--user-data-dir="+profile, "--dump-dom", url).Output()
	if err == nil && !strings.Contains(string(page), text) {
		err = fmt.Errorf("%s does not show %q", url, text)
	}
	return time.Since(began), err
}

// dashboardCPU measures the share of a core that the manager needs for each user with the first page open.
func (b *bench) dashboardCPU(ctx context.Context, h *host) error {
	const users = 5
	share := func() (float64, error) {
		if err := pause(ctx, 10*time.Second); err != nil {
			return 0, err
		}
		m, err := b.ours.meter()
		if err == nil {
			err = pause(ctx, 40*time.Second)
		}
		if err != nil {
			return 0, err
		}
		used, err := m.used()
		return 100 * used / m.wall(), err
	}
	without, err := share()
	if err != nil {
		return err
	}
	for i := range users {
		updates, err := b.openPage(ctx, h, fmt.Sprint("user", i), "text/event-stream")
		if err != nil {
			return err
		}
		defer updates.Close()
		go io.Copy(io.Discard, updates)
	}
	with, err := share()
	b.record(b.ours, "dashboard-cpu-a-browser", "% of a core", (with-without)/users)
	return err
}

// openPage requests the first page from a manager as a new user, as a page or as the stream of its updates.
func (b *bench) openPage(ctx context.Context, h *host, user, accept string) (io.ReadCloser, error) {
	token, err := b.ours.runCLI(ctx, h, "access", "create", "--quiet", "--no-context", "--role", "operate", user)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, "GET", "https://"+h.addr+":2376/ui/stacks", nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(token))
	req.Header.Set("Accept", accept)
	browser := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	var resp *http.Response
	err = await(ctx, "the page", 100*time.Millisecond, func() (bool, error) {
		resp, err = browser.RoundTrip(req)
		return err == nil, nil // the port opens a moment after it was enabled
	})
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		return nil, fmt.Errorf("the page: %s", resp.Status)
	}
	return resp.Body, nil
}
