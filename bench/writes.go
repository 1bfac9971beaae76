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
	"sync"
	"sync/atomic"
	"time"
)

const (
	writers      = 8
	writeSeconds = 2
)

// writes measures how fast eight clients create configs, and services without replicas, on three managers
// that share a disk.
func writes(ctx context.Context, b *bench) error {
	if err := b.swarms(ctx, 3, 3); err != nil {
		return err
	}
	config := func(name string) any { return map[string]any{"Name": name, "Data": "eHh4"} }
	empty := func(name string) any { return service(name, 0) }
	return b.each(ctx, func(run int, s *side) error {
		lead, others, err := s.leader(ctx)
		if err != nil {
			return err
		}
		for _, w := range []struct {
			name, noun string
			at         *host
			clients    int
			make       func(string) any
		}{
			{"writes-configs", "configs", lead, writers, config},
			{"writes-services", "services", lead, writers, empty},
			{"writes-configs-at-follower", "configs", others[0], writers, config},
			{"writes-configs-one-client", "configs", lead, 1, config},
		} {
			m, err := s.meter()
			if err != nil {
				return err
			}
			n, err := w.at.createMany(ctx, w.noun, fmt.Sprint(w.name, run), w.clients, w.make)
			if err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
			took := m.wall()
			cpu, err := m.used()
			if err != nil {
				return err
			}
			b.record(s, w.name, "1/s", float64(n)/took)
			b.record(s, w.name+"-cpu", "CPU ms each", 1000*cpu/float64(n))
			if err := lead.removeAll(ctx, w.noun); err != nil {
				return err
			}
		}
		return nil
	})
}

// createMany creates objects for writeSeconds and returns their number. The clients share the managers'
// cores, so they are minimal: each writes requests and reads responses on one connection.
func (h *host) createMany(ctx context.Context, noun, prefix string, clients int, body func(name string) any) (int64, error) {
	return writeMany(ctx, prefix, clients, func(ctx context.Context, _ int, next func() (string, bool)) error {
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

// writeMany runs clients for writeSeconds and returns the number of their writes. next returns a new name for
// each write, and false when the time is up.
func writeMany(ctx context.Context, prefix string, clients int, client func(ctx context.Context, c int, next func() (name string, ok bool)) error) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var n atomic.Int64
	errs := make(chan error, clients)
	end := time.Now().Add(writeSeconds * time.Second)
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
