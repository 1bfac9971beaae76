package inbound

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// recorder is a ConnLimit that records which clients were evicted.
type recorder struct {
	ConnLimit
	out []string
}

func (r *recorder) connect(client string, known bool) bool {
	n := len(r.out)
	r.out = append(r.out, "")
	_, ok := r.Acquire(client, known, func() { r.out[n] = client })
	return ok
}

func (r *recorder) evicted() string {
	return strings.Join(slices.DeleteFunc(slices.Clone(r.out), func(s string) bool { return s == "" }), " ")
}

func TestOneClientCannotUseAllConnections(t *testing.T) {
	r := &recorder{ConnLimit: ConnLimit{Max: 8}}
	r.connect("joiner", false)
	for range 100 {
		r.connect("flood", false)
	}
	for i := range 4 {
		if !r.connect(fmt.Sprint("node", i), true) {
			t.Errorf("node %d was not admitted", i)
		}
	}
	if r.Count() != 8 || strings.Contains(r.evicted(), "joiner") || strings.Contains(r.evicted(), "node") {
		t.Errorf("%d connections, evicted %s; want 8, with no node or joiner evicted", r.Count(), r.evicted())
	}
	// Unknown clients are evicted first, then the known ones with most connections. A known client is never
	// evicted for an unknown one.
	for i := range 8 {
		r.connect(fmt.Sprint("node", i), true)
	}
	if !strings.Contains(r.evicted(), "joiner") || r.connect("flood", false) {
		t.Errorf("%s had to go", r.evicted())
	}
	before := r.evicted()
	for i := range 100 {
		if r.connect(fmt.Sprint("more", i), true) {
			break // it replaced a connection of a client that had two
		}
	}
	r.connect("last", true)
	if after := strings.TrimPrefix(r.evicted(), before); strings.Count(after, "node") > 4 {
		t.Errorf("more than 4 node connections were evicted: %s", after)
	}
}

func TestConnLimitPerClient(t *testing.T) {
	r := &recorder{ConnLimit: ConnLimit{PerClient: 2}}
	var release []func()
	for range 2 {
		l, _ := r.Acquire("a", true, func() { r.out = append(r.out, "a") })
		release = append(release, l)
	}
	r.connect("b", true)
	release[0]()
	release[0]() // idempotent
	if r.connect("a", true); r.evicted() != "" || r.Count() != 3 {
		t.Errorf("evicted %q with %d connections, want none and 3", r.evicted(), r.Count())
	}
	if r.connect("a", true); r.evicted() != "a" || r.Count() != 3 {
		t.Errorf("evicted %q with %d connections, want a and 3", r.evicted(), r.Count())
	}
}

func TestEveryFieldIsBounded(t *testing.T) {
	type inner struct {
		Name  string
		Names []string
		Map   map[string][]byte
		Any   any
	}
	type message struct {
		Addr netip.Addr
		At   time.Time
		In   *inner
		List []inner
	}
	long, many := strings.Repeat("x", 11), make([]string, 4)
	for want, m := range map[string]*message{
		"":                                      {At: time.Now(), Addr: netip.MustParseAddr("::1"), In: &inner{Name: long[:10], Names: many[:3]}},
		"In.Name: 11 bytes are more than 10":    {In: &inner{Name: long}},
		"List.Names: 11 bytes are more than 10": {List: []inner{{}, {Names: []string{"", long}}}},
		"In.Names: 4 entries are more than 3":   {In: &inner{Names: many}},
		"In.Map: 11 bytes are more than 10":     {In: &inner{Map: map[string][]byte{long: nil}}},
		"List.Map: 11 bytes are more than 10":   {List: []inner{{Map: map[string][]byte{"": []byte(long)}}}},
		"In.Any: 11 bytes are more than 10":     {In: &inner{Any: long}},
		"List: 4 entries are more than 3":       {List: make([]inner, 4)},
	} {
		got := ""
		if err := Fields(m, 10, 3); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestRateLimitDelays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p RateLimiter
		start := time.Now()
		for range 30 {
			if err := p.Wait(t.Context(), "busy", Rate{PerSecond: 10, Burst: 10}, 1); err != nil {
				t.Fatal(err)
			}
		}
		if d := time.Since(start); d != 2*time.Second {
			t.Errorf("30 times took %v", d)
		}
		for i := range 1000 { // other clients do not wait for it, and are removed when idle
			p.Wait(t.Context(), fmt.Sprint(i), Rate{PerSecond: 10, Burst: 10}, 1)
			time.Sleep(time.Second)
		}
		if len(p.byClient) > 300 {
			t.Errorf("%d clients are tracked, want at most 300", len(p.byClient))
		}
	})
}

func TestOldestSlowClientIsEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, out := Budget{Max: 8, Grace: time.Second}, ""
		take := func(client string, n int64) func() {
			release, err := p.Take(t.Context(), n, func() { out += client })
			if err != nil {
				t.Fatal(err)
			}
			return release
		}
		start := time.Now()
		take("a", 2)
		time.Sleep(time.Second / 2)
		release := take("b", 2)
		take("c", 2)
		take("d", 1000) // a quarter
		if out != "" || time.Since(start) != time.Second/2 {
			t.Errorf("evicted %q after %v, want no eviction and a wait of 500ms", out, time.Since(start))
		}
		take("e", 1) // waits until a's grace period is over
		if out != "a" || time.Since(start) != time.Second {
			t.Errorf("%q had to go after %v", out, time.Since(start))
		}
		go func() {
			time.Sleep(time.Second / 4)
			release()
			release() // idempotent
		}()
		take("f", 2) // waits until b releases its share
		if out != "a" || time.Since(start) != 5*time.Second/4 {
			t.Errorf("%q had to go after %v", out, time.Since(start))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second/8)
		defer cancel()
		if _, err := p.Take(ctx, 2, nil); err == nil {
			t.Error("Take succeeded after its context ended")
		}
	})
}
