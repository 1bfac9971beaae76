package requests

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

func entry(id, stack string, client uint8, path string, age time.Duration) Entry {
	return Entry{Owner: stack, Client: client, Request: skepapi.Request{ID: id, Service: stack, Path: path, Status: 500, Time: time.Now().Add(-age)}}
}

func add(t *testing.T, s *Store, all ...Entry) {
	t.Helper()
	if err := s.Add(all); err != nil {
		t.Fatal(err)
	}
}

func find(t *testing.T, s *Store, q nodeapi.RequestQuery) skepapi.Requests {
	t.Helper()
	q.Services = []string{"shop", "blog"}
	found, err := s.Search(q)
	if err != nil {
		t.Fatal(err)
	}

	return found
}

func TestNoisePushesOutOnlyItself(t *testing.T) {
	word := func(n int) string {
		return fmt.Sprintf("/%ca%ca%ca%ca", 'a'+n%26, 'a'+n/26%26, 'a'+n/676%26, 'a'+n/17576)
	}

	for name, noise := range map[string]func(n int) Entry{
		"another stack": func(n int) Entry { return entry("noise", "blog", uint8(n), word(n), 0) },
		"a scanner":     func(n int) Entry { return entry("noise", "shop", 9, word(n), 0) },
		"a busy page":   func(n int) Entry { return entry("noise", "shop", uint8(n), fmt.Sprint("/items/", n), 0) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			path := filepath.Join(t.TempDir(), "requests")
			s := Open(path)
			for range 3 {
				add(t, s, entry("rare", "shop", 1, "/checkout", 6*24*time.Hour))
			}

			var all []Entry
			for n := range maxEntries {
				all = append(all, noise(n))
			}
			add(t, s, all...)

			s = Open(path)
			if found := find(t, s, nodeapi.RequestQuery{ID: "rare"}); len(found.Latest) != 3 || len(s.entries) != keptEntries {
				t.Errorf("%d of 3 rare requests are left, and %d in all", len(found.Latest), len(s.entries))
			}
		})
	}
}

func TestOldRequestsLeaveTheFileButNotTheStartOfTheirPage(t *testing.T) {
	path := filepath.Join(t.TempDir(), "requests")
	s, old := Open(path), entry("old", "shop", 1, "/orders/1", skepapi.RequestAge+time.Minute)
	add(t, s, old, entry("new", "shop", 1, "/orders/2", time.Hour), entry("foreign", "bank", 1, "/orders/2", 0))
	if err := s.expire(); err != nil {
		t.Fatal(err)
	}

	s = Open(path)
	groups := find(t, s, nodeapi.RequestQuery{Path: "/orders/*"}).Groups
	if len(s.entries) != 2 || len(groups) != 1 || groups[0].Count != 1 || !groups[0].First.Equal(old.Time) {
		t.Errorf("%d entries, groups %+v", len(s.entries), groups)
	}
}

func TestALineThatACrashHasCutCostsNoOther(t *testing.T) {
	path := filepath.Join(t.TempDir(), "requests")
	lines := encode([]*Entry{new(entry("before", "shop", 1, "/", 0)), new(entry("cut", "shop", 1, "/", 0))})
	if err := os.WriteFile(path, lines[:len(lines)-20], 0o600); err != nil {
		t.Fatal(err)
	}
	add(t, Open(path), entry("after", "shop", 1, "/", 0))

	if latest := find(t, Open(path), nodeapi.RequestQuery{}).Latest; len(latest) != 2 || latest[0].ID != "after" {
		t.Errorf("got %+v", latest)
	}
}
