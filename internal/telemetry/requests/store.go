// Package requests keeps the failed and slow requests of a node's gateway, and searches them.
package requests

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// A Store that has maxEntries drops all but keptEntries.
const (
	maxEntries  = 20_000
	keptEntries = 15_000
)

// Entry is a request as it is stored.
type Entry struct {
	skepapi.Request
	// Owner and Client say whose share of the store it takes. Client is one byte of a hash, which identifies nobody.
	Owner  string
	Client uint8
	// First is that of its page, which outlasts the entry that has set it. Add sets it.
	First time.Time

	page *page
}

// pageKey is what the requests of a group have in common.
type pageKey struct {
	service, method, pattern string
	status                   int
}

type page struct {
	pageKey
	first time.Time
}

func keyOf(r skepapi.Request) pageKey {
	return pageKey{r.Service, r.Method, sanitize.Pattern(r.Path), r.Status}
}

// Store has its entries in memory, and in a file with a line of JSON for each. It is safe for concurrent use.
type Store struct {
	path string

	mu      sync.Mutex
	loaded  bool
	entries []*Entry
	pages   map[pageKey]*page
	oldest  time.Time // of entries
	torn    bool      // the file may end within a line, or lack entries
}

// Open returns the Store in a file, which is read by the first use and created by the first write.
func Open(path string) *Store { return &Store{path: path} }

// Add stores requests. After an error they can still be found, and the next call writes them.
func (s *Store) Add(all []Entry) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.load(); err != nil {
		return err
	}

	for _, e := range all {
		e.First = e.Time
		s.insert(&e)
	}
	if len(s.entries) >= maxEntries || s.torn {
		return s.thin()
	}

	f, err := os.OpenFile(s.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err == nil {
		_, err = f.Write(encode(s.entries[len(s.entries)-len(all):]))
		err = cmp.Or(err, f.Close())
	}
	s.torn = err != nil

	return err
}

// Run removes the requests that are too old from the file each hour, until ctx ends.
func (s *Store) Run(ctx context.Context) error {
	for poll.Sleep(ctx, time.Hour) == nil {
		_ = s.expire() // searches leave them out anyway, and Add reports a file that cannot be written
	}

	return nil
}

func (s *Store) expire() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.load(); err != nil || len(s.entries) == 0 || time.Since(s.oldest) < skepapi.RequestAge {
		return err
	}

	return s.thin()
}

// load reads the file, once. It skips a line that a crash has cut.
func (s *Store) load() error {
	if s.loaded {
		return nil
	}

	data, err := os.ReadFile(s.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	s.loaded, s.pages, s.torn = true, map[pageKey]*page{}, len(data) > 0 && !bytes.HasSuffix(data, []byte("\n"))
	for line := range bytes.Lines(data) {
		if e := new(Entry); json.Unmarshal(line, e) == nil {
			s.insert(e)
		}
	}

	return nil
}

func (s *Store) insert(e *Entry) {
	key := keyOf(e.Request)
	if s.pages[key] == nil {
		s.pages[key] = &page{key, e.First}
	}
	e.page = s.pages[key]
	e.page.first = earlier(e.page.first, e.First) // a slow request ends after later ones
	e.First = e.page.first

	if len(s.entries) == 0 || e.Time.Before(s.oldest) {
		s.oldest = e.Time
	}
	s.entries = append(s.entries, e)
}

// thin drops what is too old or too much, and writes the file anew.
func (s *Store) thin() error {
	all := slices.DeleteFunc(s.entries, func(e *Entry) bool { return time.Since(e.Time) > skepapi.RequestAge })
	if len(all) > keptEntries {
		all = fairest(all, keptEntries)
	}

	s.entries, s.pages = nil, map[pageKey]*page{}
	for _, e := range all {
		s.insert(e)
	}

	err := atomicfile.WriteFile(s.path, encode(s.entries))
	s.torn = err != nil

	return err
}

// fairest returns n entries. Owners take turns, so that only those with the most lose any. So do the kinds of failure
// within an owner, the clients within these, and the pages within a client. A page loses its oldest entries.
func fairest(all []*Entry, n int) []*Entry {
	type share struct {
		owner        string
		kind, client int
		page         *page
	}

	slices.SortFunc(all, func(a, b *Entry) int { return b.Time.Compare(a.Time) })
	takeTurns(all, func(e *Entry) share { return share{client: int(e.Client), page: e.page} })
	takeTurns(all, func(e *Entry) share { return share{owner: e.Owner, kind: rank(e.Request), client: int(e.Client)} })
	takeTurns(all, func(e *Entry) share { return share{owner: e.Owner, kind: rank(e.Request)} })
	takeTurns(all, func(e *Entry) share { return share{owner: e.Owner} })

	return all[:n]
}

// takeTurns sorts the first entry of each share to the front, then the second of each, and so on.
func takeTurns[K comparable](all []*Entry, shareOf func(*Entry) K) {
	var turns [][]*Entry
	taken := map[K]int{}
	for _, e := range all {
		share := shareOf(e)
		if taken[share] == len(turns) {
			turns = append(turns, nil)
		}
		turns[taken[share]] = append(turns[taken[share]], e)
		taken[share]++
	}

	copy(all, slices.Concat(turns...))
}

func encode(all []*Entry) []byte {
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	for _, e := range all {
		_ = encoder.Encode(e) // it fails only for a year after 9999, which leaves the entry out
	}

	return out.Bytes()
}
