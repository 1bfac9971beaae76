//go:build root

package image

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/errdefs"
	dockerimage "github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/jsonstream"

	"github.com/skep-dev/skep/internal/testenv"
)

// ledger counts the images that calls report as created and deleted.
type ledger struct {
	t  *testing.T
	mu sync.Mutex

	made, deleted map[string]int
	pushed        map[string]bool // a pull may have restored these
}

func (l *ledger) add(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.made[id]++
}

func (l *ledger) push(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pushed[id] = true
}

func (l *ledger) remove(lines []dockerimage.DeleteResponse) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, line := range lines {
		if l.made[line.Deleted] > 0 { // ignores layers
			l.deleted[line.Deleted]++
		}
	}
}

// check compares the reported changes with the store.
func (l *ledger) check(s *Store, after string) {
	l.t.Helper()
	list, err := s.List(l.t.Context(), ListOptions{})
	if err != nil {
		l.t.Fatal(err)
	}
	names := map[string]bool{}
	here := map[string]bool{}
	for _, i := range list {
		here[i.ID] = true
		for _, name := range i.RepoTags {
			if names[name] {
				l.t.Errorf("after %s, %s leads to two images", after, name)
			}
			names[name] = true
		}
	}
	for id := range l.made {
		switch {
		case l.pushed[id]:
		case l.deleted[id] > 1:
			l.t.Errorf("after %s, %s was deleted %d times", after, id, l.deleted[id])
		case here[id] == (l.deleted[id] == 1):
			l.t.Errorf("after %s, %s: here %t, deleted %d times", after, id, here[id], l.deleted[id])
		}
	}
}

// TestConcurrentChangesOfOneName checks that concurrent calls that set or remove one name neither lose each
// other's images nor report each other's changes. SKEP_SEED replays a run's random choices.
func TestConcurrentChangesOfOneName(t *testing.T) {
	seed := testenv.Seed(t)
	chance := rand.New(rand.NewPCG(seed, 0))
	needRoot(t)
	reg := realRegistry(t)
	s, ctx := newStore(t), t.Context()
	l := &ledger{t: t, made: map[string]int{}, deleted: map[string]int{}, pushed: map[string]bool{}}
	parent, err := s.Import(ctx, bytes.NewReader(tarOf(t, file{"base", "x"})), "base", "", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	l.add(parent)
	made := func(id string, err error) error {
		if err == nil {
			l.add(id)
		}
		return err
	}
	unless := func(accept func(error) bool, err error) error {
		if accept(err) {
			return nil
		}
		return err
	}
	// Each call has its own number, so that its image is unique.
	calls := map[string]func(name string, n int) error{
		"commit": func(name string, n int) error {
			return made(s.Commit(ctx, CommitRequest{Parent: parent, Ref: name, Layer: func(w io.Writer) error {
				_, err := w.Write(tarOf(t, file{"commit", strconv.Itoa(n)}))
				return err
			}}))
		},
		"import": func(name string, n int) error {
			return made(s.Import(ctx, bytes.NewReader(tarOf(t, file{"import", strconv.Itoa(n)})), name, "", nil, nil))
		},
		"load": func(name string, n int) error {
			data, id := dockerArchive(t, strconv.Itoa(n), name)
			return made(id, s.Load(ctx, bytes.NewReader(data), nil))
		},
		"tag":  func(name string, _ int) error { return s.Tag(ctx, parent, name) },
		"pull": func(name string, _ int) error { return s.Pull(ctx, name, nil, nil, nil) },
		"push": func(name string, _ int) error {
			return unless(errdefs.IsNotFound, s.Push(ctx, name, nil, nil, func(m jsonstream.Message) {
				if _, after, ok := strings.Cut(m.Status, "digest: "); ok {
					l.push(strings.Fields(after)[0])
				}
			}))
		},
		"rmi": func(name string, _ int) error {
			lines, err := s.Remove(ctx, name, true, true)
			l.remove(lines)
			return unless(errdefs.IsNotFound, err)
		},
		"prune": func(string, int) error {
			report, err := s.Prune(ctx, false, matchAll)
			l.remove(report.ImagesDeleted)
			return err
		},
	}
	kinds := []string{"commit", "import", "load", "tag", "push", "pull", "rmi", "prune"}
	n := 0
	together := func(what, name string, which []string) {
		t.Helper()
		var all sync.WaitGroup
		for _, kind := range which {
			n++
			number := n
			all.Go(func() {
				if err := calls[kind](name, number); err != nil {
					t.Errorf("%s of %s: %v", kind, what, err)
				}
			})
		}
		all.Wait()
		l.check(s, what)
	}
	name := reg + "/same:latest"
	for _, kind := range kinds {
		for _, times := range []int{2, 10} {
			together(fmt.Sprintf("%d times %s", times, kind), name, slices.Repeat([]string{kind}, times))
		}
	}
	for round := range 4 {
		which := make([]string, 10)
		for i := range which {
			which[i] = kinds[chance.IntN(len(kinds))]
		}
		together(fmt.Sprintf("round %d: %s", round, strings.Join(which, ", ")), name, which)
	}
	if _, err := s.Resolve(context.WithoutCancel(ctx), parent); err != nil {
		t.Errorf("the first image: %v", err)
	}
}
