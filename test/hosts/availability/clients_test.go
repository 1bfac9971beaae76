//go:build root

package availability

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
)

const (
	shopName   = "shop.a.test"
	staticName = "static.a.test"
	ttl        = 2 * time.Second

	requestInterval = 200 * time.Millisecond
	// streak is the number of successive requests that must succeed for a site to count as working.
	streak = 25
)

// resolver caches the addresses of a name for their TTL.
type resolver struct {
	server, name string
	addrs        []string
	expires      time.Time
}

// lookup returns the addresses. If the server does not answer, they are the previous ones.
func (r *resolver) lookup() []string {
	if time.Now().Before(r.expires) {
		return r.addrs
	}
	if reply, err := dns.Exchange(new(dns.Msg).SetQuestion(dns.Fqdn(r.name), dns.TypeA), r.server); err == nil {
		r.addrs = nil
		for _, record := range reply.Answer {
			if a, ok := record.(*dns.A); ok {
				r.addrs = append(r.addrs, a.A.String())
				r.expires = time.Now().Add(time.Duration(a.Hdr.Ttl) * time.Second)
			}
		}
	}
	return r.addrs
}

func (s *site) resolve(name string) func() []string {
	return (&resolver{server: s.nameServer, name: name}).lookup
}

// request is the outcome of a request. While it is under way, ended is zero.
type request struct {
	sent, ended time.Time
	err         error
}

// client sends requests at a fixed rate, each to one address and only once.
type client struct {
	stop func() // waits for the requests that are under way

	mu       sync.Mutex
	requests []*request
}

// startClient starts a client that runs until the subtest ends.
func (s *site) startClient(lookup func() []string, send func(ctx context.Context, addr string) error) *client {
	ctx := s.T.Context()
	sending, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	c := &client{stop: func() { cancel(); running.Wait() }}
	s.T.Cleanup(c.stop)
	running.Go(func() {
		for tick := time.Tick(requestInterval); sending.Err() == nil; <-tick {
			addrs, r := lookup(), &request{sent: time.Now()}
			c.mu.Lock()
			c.requests = append(c.requests, r)
			c.mu.Unlock()
			running.Go(func() {
				err := errors.New("the name has no address")
				if len(addrs) > 0 {
					err = send(ctx, addrs[rand.IntN(len(addrs))])
				}
				c.mu.Lock()
				defer c.mu.Unlock()
				r.ended, r.err = time.Now(), err
			})
		}
	})
	return c
}

// awaitSuccess waits for a streak of successful requests from now on. It returns when the first request after the last
// unsuccessful one was answered.
func (s *site) awaitSuccess(c *client) (since time.Time) {
	now := time.Now()
	s.Eventually("requests succeed", func() string {
		c.mu.Lock()
		defer c.mu.Unlock()
		var lastErr error
		count := 0
		since = time.Time{}
		for _, r := range c.requests {
			if r.err != nil || r.ended.IsZero() {
				count, since, lastErr = 0, time.Time{}, cmp.Or(r.err, lastErr)
				continue
			}
			since = cmp.Or(since, r.ended)
			if r.sent.After(now) {
				count++
			}
			if count == streak {
				return ""
			}
		}
		return fmt.Sprint("the last error: ", lastErr)
	})
	return since
}

func call(ctx context.Context, method, addr, url string) error {
	req, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return err
	}
	resp, err := webclient.New(addr, nil, false, false).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", addr, resp.Status, body)
	}
	return err
}

// longestPause returns the longest time between two successes.
func (c *client) longestPause() (longest time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var times []time.Time
	for _, r := range c.requests {
		if r.err == nil && !r.ended.IsZero() {
			times = append(times, r.ended)
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	for i := 1; i < len(times); i++ {
		longest = max(longest, times[i].Sub(times[i-1]))
	}
	return longest.Round(100 * time.Millisecond)
}

// ledger numbers rows, and knows which were acknowledged.
type ledger struct {
	last atomic.Int64

	mu           sync.Mutex
	acknowledged []string
}

func (l *ledger) write(ctx context.Context, addr string) error {
	n := fmt.Sprint(l.last.Add(1))
	if err := call(ctx, http.MethodPost, addr, "http://"+shopName+"/"+n); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged = append(l.acknowledged, n)
	return nil
}

// startWriter starts a client that writes rows, and waits until it succeeds.
func (s *site) startWriter() *client {
	c := s.startClient(s.resolve(shopName), s.rows.write)
	s.awaitSuccess(c)
	return c
}

func (s *site) checkRows() {
	s.rows.mu.Lock()
	want := slices.Clone(s.rows.acknowledged)
	s.rows.mu.Unlock()
	stored := map[string]bool{}
	s.Eventually("the rows are read", func() string {
		r := s.trySQL("select string_agg(n::text, ' ') from entries")
		for n := range strings.FieldsSeq(r.Out) {
			stored[n] = true
		}
		return r.Err
	})
	if lost := slices.DeleteFunc(want, func(n string) bool { return stored[n] }); len(lost) > 0 {
		s.T.Fatalf("%d of %d acknowledged rows are lost: %v", len(lost), len(want), lost)
	}
	s.T.Logf("all %d acknowledged rows are stored", len(want))
}
