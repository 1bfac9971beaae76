// Command bench runs inside containers and hosts as the other end of a measurement: a web server, a registry,
// a sink and a source of bytes, a client that waits for a DNS name, or a service that changes its volume.
package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/miekg/dns"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(args []string) error {
	switch {
	case len(args) == 1 && args[0] == "serve":
		return serve()
	case len(args) == 1 && args[0] == "check":
		return check("80")
	case len(args) == 2 && args[0] == "check":
		return check(args[1])
	case len(args) == 2 && args[0] == "registry":
		return registry(args[1])
	case len(args) == 1 && args[0] == "sink":
		return sink()
	case len(args) == 4 && args[0] == "stream":
		return stream(args[1], args[2], args[3])
	case len(args) == 3 && args[0] == "ask":
		return ask(args[1], args[2], false)
	case len(args) == 3 && args[0] == "converse":
		return ask(args[1], args[2], true)
	case len(args) == 2 && args[0] == "resolve":
		return resolve(args[1])
	case len(args) == 3 && args[0] == "rewrite":
		return rewrite(args[1], args[2])
	}
	return errors.New("usage: bench serve | check [PORT] | registry DIR | sink | stream ADDR STREAMS SECONDS | " +
		"ask ADDR SECONDS | converse ADDR SECONDS | resolve NAME | rewrite DIR INTERVAL")
}

// serve serves HTTP on port 80 and shuts down gracefully on SIGTERM.
func serve() error {
	name, err := os.Hostname()
	if err != nil {
		return err
	}
	s := &http.Server{Addr: ":80", Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(5 * time.Millisecond) // simulate work, so that a stop finds requests in flight
		fmt.Fprintln(w, name)
	})}
	ctx, cancel := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- s.ListenAndServe() }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	return s.Shutdown(context.Background())
}

// registry serves one image, whose manifest and blobs are files in dir.
func registry(dir string) error {
	return http.ListenAndServe("127.0.0.1:5000", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		at := filepath.Base(r.URL.Path)
		switch filepath.Base(filepath.Dir(r.URL.Path)) {
		case "blobs":
			http.ServeFile(w, r, filepath.Join(dir, at))
		case "manifests":
			b, err := os.ReadFile(filepath.Join(dir, "manifest"))
			if err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			w.Header().Set("Content-Type", "application/vnd.docker.distribution.manifest.v2+json")
			w.Header().Set("Docker-Content-Digest", fmt.Sprintf("sha256:%x", sha256.Sum256(b)))
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(b))
		}
	}))
}

// check is the health check of serve: its port is open.
func check(port string) error {
	c, err := net.DialTimeout("tcp", "127.0.0.1:"+port, time.Second)
	if err != nil {
		return err
	}
	return c.Close()
}

// sink discards what it receives on port 5000 and echoes what it receives on port 5001.
func sink() error {
	ended := make(chan error)
	for _, port := range []string{"5000", "5001"} {
		l, err := net.Listen("tcp", ":"+port)
		if err != nil {
			return err
		}
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					ended <- err
					return
				}
				go drain(c, port == "5001")
			}
		}()
	}
	return <-ended
}

func drain(c net.Conn, back bool) {
	defer c.Close()
	buf := make([]byte, 256<<10)
	for { // io.Copy would splice, but real programs read their data
		n, err := c.Read(buf)
		if err == nil && back {
			_, err = c.Write(buf[:n])
		}
		if err != nil {
			return
		}
	}
}

// ask sends requests from eight clients, each request on a new connection unless keepAlive is set. It prints
// the requests per second and, in milliseconds, the median and 99th percentile of the latency and the whole
// machine's CPU time per request.
func ask(addr, seconds string, keepAlive bool) error {
	secs, err := strconv.ParseFloat(seconds, 64)
	if err != nil {
		return err
	}
	var took [8][]time.Duration
	var errs [8]error
	var wg sync.WaitGroup
	busy, began := busyTicks(), time.Now()
	for i := range took {
		wg.Go(func() {
			var c net.Conn
			for errs[i] == nil && time.Since(began).Seconds() < secs {
				at := time.Now()
				if c == nil {
					c, errs[i] = net.DialTimeout("tcp", addr, 5*time.Second)
				}
				if errs[i] == nil {
					errs[i] = askOnce(c)
				}
				took[i] = append(took[i], time.Since(at))
				if c != nil && !keepAlive {
					_ = c.(*net.TCPConn).SetLinger(0) // avoid TIME_WAIT
					c.Close()
					c = nil
				}
			}
			if c != nil {
				c.Close()
			}
		})
	}
	wg.Wait()
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}
	all := slices.Concat(took[:]...)
	slices.Sort(all)
	_, err = fmt.Printf("%.0f %.4f %.4f %.4f\n", float64(len(all))/time.Since(began).Seconds(),
		1e3*all[len(all)/2].Seconds(), 1e3*all[len(all)*99/100].Seconds(), 10*float64(busyTicks()-busy)/float64(len(all)))
	return err
}

func askOnce(c net.Conn) error {
	_ = c.SetDeadline(time.Now().Add(5 * time.Second))
	buf := make([]byte, 100)
	if _, err := c.Write(buf); err != nil {
		return err
	}
	_, err := io.ReadFull(c, buf)
	return err
}

// busyTicks returns the busy time of all processors in hundredths of a second.
func busyTicks() (n int) {
	b, _ := os.ReadFile("/proc/stat")
	var user, nice, system, idle, wait, irq, softirq int
	_, _ = fmt.Sscanf(string(b), "cpu %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &wait, &irq, &softirq)
	return user + nice + system + irq + softirq
}

// stream writes to a sink over some connections and prints Gbit/s.
func stream(addr, streams, seconds string) error {
	n, err := strconv.Atoi(streams)
	if err != nil {
		return err
	}
	secs, err := strconv.ParseFloat(seconds, 64)
	if err != nil {
		return err
	}
	var conns []net.Conn
	for range n {
		c, err := net.DialTimeout("tcp", addr, 5*time.Second)
		if err != nil {
			return err
		}
		defer c.Close()
		conns = append(conns, c)
	}
	var sent atomic.Int64
	var wg sync.WaitGroup
	began := time.Now()
	end := began.Add(time.Duration(secs * float64(time.Second)))
	for _, c := range conns {
		wg.Go(func() {
			buf := make([]byte, 128<<10)
			c.SetDeadline(end.Add(time.Second))
			for time.Now().Before(end) {
				w, err := c.Write(buf)
				sent.Add(int64(w))
				if err != nil {
					return
				}
			}
		})
	}
	wg.Wait()
	_, err = fmt.Fprintf(os.Stdout, "%.3f\n", float64(sent.Load())*8/time.Since(began).Seconds()/1e9)
	return err
}

// resolve queries the embedded DNS server until a name has an address, and then prints the Unix time in
// nanoseconds. Queries that are not answered at once are repeated.
func resolve(name string) error {
	client := &dns.Client{Timeout: 50 * time.Millisecond}
	question := new(dns.Msg).SetQuestion(name+".", dns.TypeA)
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(2 * time.Millisecond) {
		got, _, err := client.Exchange(question, "127.0.0.11:53")
		if err == nil && len(got.Answer) > 0 {
			_, err := io.WriteString(os.Stdout, strconv.FormatInt(time.Now().UnixNano(), 10)+"\n")
			return err
		}
	}
	return errors.New(name + " has no address after a minute")
}
