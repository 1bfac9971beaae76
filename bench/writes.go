package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	writers   = 8
	writeTime = 2 * time.Second // of each side in a run
	turnTime  = 100 * time.Millisecond
	// auditTime is how long a manager may take to replicate the audit records of earlier writes.
	auditTime = 1200 * time.Millisecond
)

// writeLoad is a load of clients that create configs, or services without replicas.
type writeLoad struct {
	name, noun string
	clients    int
	atFollower bool
}

var writeLoads = []writeLoad{
	{"writes-configs", "configs", writers, false},
	{"writes-services", "services", writers, false},
	{"writes-configs-at-follower", "configs", writers, true},
	{"writes-configs-one-client", "configs", 1, false},
}

// writeRun is a run of a load on one side.
type writeRun struct {
	writeLoad
	side     *side
	lead, at *host
	meter    meter
	n        int64
	took     time.Duration
}

// start starts to count the side's CPU time.
func (w writeLoad) start(ctx context.Context, s *side) (*writeRun, error) {
	lead, others, err := s.leader(ctx)
	if err != nil {
		return nil, err
	}
	r := &writeRun{writeLoad: w, side: s, lead: lead, at: lead}
	if w.atFollower {
		r.at = others[0]
	}
	r.meter, err = s.meter()
	return r, err
}

// write runs the clients for d.
func (r *writeRun) write(ctx context.Context, d time.Duration) error {
	body := func(name string) any { return map[string]any{"Name": name, "Data": "eHh4"} }
	if r.noun == "services" {
		body = func(name string) any { return service(name, 0) }
	}
	start := time.Now()
	n, err := r.at.createMany(ctx, r.noun, fmt.Sprint(r.name, r.n), r.clients, d, body)
	if err != nil {
		return fmt.Errorf("%s: %w", r.name, err)
	}
	r.n, r.took = r.n+n, r.took+time.Since(start)
	return nil
}

// finish records the figures of runs, and then removes their objects.
func finish(ctx context.Context, b *bench, runs ...*writeRun) error {
	for _, r := range runs {
		cpu, err := r.meter.used()
		if err != nil {
			return err
		}
		b.record(r.side, r.name, "1/s", float64(r.n)/r.took.Seconds())
		b.record(r.side, r.name+"-cpu", "CPU ms each", 1000*cpu/float64(r.n))
	}
	for _, r := range runs {
		if err := r.lead.removeAll(ctx, r.noun); err != nil {
			return err
		}
	}
	return nil
}

// writes measures each of writeLoads on three managers that share a disk.
func writes(ctx context.Context, b *bench) error {
	if err := b.swarms(ctx, 3, 3); err != nil {
		return err
	}
	return b.each(ctx, func(_ int, s *side) error {
		for _, w := range writeLoads {
			r, err := w.start(ctx, s)
			if err != nil {
				return err
			}
			if err := r.write(ctx, writeTime); err != nil {
				return err
			}
			if err := finish(ctx, b, r); err != nil {
				return err
			}
		}
		return nil
	})
}

// writesInTurns measures the same in short turns of the sides. It shows differences of a few percent between two
// builds, although the speed of a shared machine changes by more than that within seconds.
func writesInTurns(ctx context.Context, b *bench) error {
	if err := b.swarms(ctx, 3, 3); err != nil {
		return err
	}
	b.paired = true
	for range b.m.runs {
		for _, w := range writeLoads {
			if err := w.inTurns(ctx, b); err != nil {
				return err
			}
		}
	}
	return nil
}

// inTurns makes one run on all sides. Its CPU time includes the work that its writes leave for later, and no such
// work of an earlier run.
func (w writeLoad) inTurns(ctx context.Context, b *bench) error {
	if err := pause(ctx, auditTime); err != nil {
		return err
	}
	var runs []*writeRun
	for _, s := range b.sides() {
		r, err := w.start(ctx, s)
		if err != nil {
			return err
		}
		runs = append(runs, r)
	}
	for range writeTime / turnTime {
		for _, r := range runs {
			if err := r.write(ctx, turnTime); err != nil {
				return err
			}
		}
		slices.Reverse(runs)
	}
	if err := pause(ctx, auditTime); err != nil {
		return err
	}
	return finish(ctx, b, runs...)
}

// createMany creates objects for d and returns their number. The clients share the managers'
// cores, so they are minimal: each writes requests and reads responses on one connection.
func (h *host) createMany(ctx context.Context, noun, prefix string, clients int, d time.Duration, body func(name string) any) (int64, error) {
	return writeMany(ctx, prefix, clients, d, func(ctx context.Context, _ int, next func() (string, bool)) error {
		return h.onConn(ctx, func(conn net.Conn) error {
			answers := bufio.NewReader(conn)
			for name, ok := next(); ok; name, ok = next() {
				if err := create(conn, answers, noun, body(name)); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// writeMany runs clients for d and returns the number of their writes. next returns a new name for
// each write, and false when the time is up.
func writeMany(ctx context.Context, prefix string, clients int, d time.Duration, client func(ctx context.Context, c int, next func() (name string, ok bool)) error) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var n atomic.Int64
	errs := make(chan error, clients)
	end := time.Now().Add(d)
	for c := range clients {
		i := 0
		go func() {
			errs <- client(ctx, c, func() (string, bool) {
				if i > 0 {
					n.Add(1) // the previous write has succeeded
				}
				i++
				return fmt.Sprintf("%s-%d-%d", prefix, c, i), time.Now().Before(end) && ctx.Err() == nil
			})
		}()
	}
	var failed error
	for range clients {
		failed = errors.Join(failed, <-errs)
	}
	return n.Load(), failed
}

// onConn calls f with a connection to the host's API, which is closed when ctx ends.
func (h *host) onConn(ctx context.Context, f func(net.Conn) error) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", h.m.Socket())
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return f(conn)
}

// create sends a create request and reads the response.
func create(conn net.Conn, answers *bufio.Reader, noun string, in any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	req := fmt.Appendf(nil, "POST %s/%s/create HTTP/1.1\r\nHost: host\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n", apiVersion, noun, len(body))
	if _, err := conn.Write(append(req, body...)); err != nil {
		return err
	}
	resp, err := http.ReadResponse(answers, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= 400 {
		return statusError{resp.StatusCode, string(b)}
	}
	return err
}

// removeAll removes all objects of a kind, eight at a time.
func (h *host) removeAll(ctx context.Context, noun string) error {
	var all []struct{ ID string }
	if err := h.call(ctx, "GET", "/"+noun, nil, &all); err != nil {
		return err
	}
	var wg sync.WaitGroup
	errs := make([]error, writers)
	for c := range writers {
		wg.Go(func() {
			for i := c; i < len(all) && errs[c] == nil; i += writers {
				errs[c] = h.call(ctx, "DELETE", "/"+noun+"/"+all[i].ID, nil, nil)
			}
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}
