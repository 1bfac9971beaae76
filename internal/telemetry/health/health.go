// Package health has the table of all kinds of problems, and the conditions of this host. The package that finds a
// problem sets its condition and clears it later, and each change is logged once. Nodes report their conditions to the
// leader, where package problems makes one list of them.
package health

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// Condition is one current problem.
type Condition struct {
	Kind   Kind
	About  string // the subject, which distinguishes conditions of one kind
	Detail string
	Since  time.Time
}

// Text returns the message for users, on one line.
func (c Condition) Text() string {
	text := fmt.Sprintf(c.Kind.Rule().text, c.About, c.Detail)
	return strings.Join(strings.Fields(text), " ")
}

type key struct {
	kind  Kind
	about string
}

// Board holds the conditions of one host. It is safe for concurrent use, and does no I/O under its lock. A
// nil *Board discards everything.
type Board struct {
	log     *slog.Logger
	changed chan struct{} // capacity 1
	mu      sync.Mutex
	all     map[key]Condition
	gaps    map[string]Gap // by the name of the check
}

// New returns an empty Board.
func New(log *slog.Logger) *Board {
	return &Board{log: log, changed: make(chan struct{}, 1), all: map[key]Condition{}, gaps: map[string]Gap{}}
}

// Changed signals that a condition was set or cleared. There must be only one reader.
func (b *Board) Changed() <-chan struct{} {
	if b == nil {
		return nil
	}
	return b.changed
}

// Set sets a condition. Setting it again with the same detail has no effect.
func (b *Board) Set(kind Kind, about, detail string) {
	b.change(func() []transition { return b.set(kind, about, detail) })
}

// Backdate moves the beginning of a condition that was found late back to since.
func (b *Board) Backdate(kind Kind, about string, since time.Time) {
	b.change(func() []transition {
		if c, exists := b.all[key{kind, about}]; exists && since.Before(c.Since) {
			c.Since = since
			b.all[key{kind, about}] = c
		}
		return nil
	})
}

// Clear clears a condition, if it is set.
func (b *Board) Clear(kind Kind, about string) {
	b.change(func() []transition { return b.clear(key{kind, about}) })
}

// Replace replaces all conditions of a kind. details maps each subject to its detail.
func (b *Board) Replace(kind Kind, details map[string]string) {
	b.change(func() (all []transition) {
		for k := range b.all {
			if _, stays := details[k.about]; k.kind == kind && !stays {
				all = append(all, b.clear(k)...)
			}
		}
		for _, about := range slices.Sorted(maps.Keys(details)) {
			all = append(all, b.set(kind, about, details[about])...)
		}
		return all
	})
}

// transition is a change of a condition that has to be logged.
type transition struct {
	Condition
	cleared bool
}

// change calls do under the lock and logs the transitions afterwards, because logging may block.
func (b *Board) change(do func() []transition) {
	if b == nil {
		return
	}
	b.mu.Lock()
	all := do()
	b.mu.Unlock()
	for _, n := range all {
		select {
		case b.changed <- struct{}{}:
		default:
		}
		if n.cleared {
			b.log.Info("over: "+n.Text(), "condition", string(n.Kind))
		} else {
			b.log.Log(context.Background(), n.Kind.Level(), n.Text(), "condition", string(n.Kind))
		}
	}
}

func (b *Board) set(kind Kind, about, detail string) []transition {
	cond := Condition{Kind: kind, About: about, Detail: detail, Since: time.Now()}
	old, exists := b.all[key{kind, about}]
	if exists {
		cond.Since = old.Since
	}
	b.all[key{kind, about}] = cond
	// A new detail of a service's condition is not logged either, since it may change with each task.
	if exists && (old.Detail == detail || kind.Rule().Scope == Service) {
		return nil
	}
	return []transition{{Condition: cond}}
}

func (b *Board) clear(k key) []transition {
	c, exists := b.all[k]
	if !exists {
		return nil
	}
	delete(b.all, k)
	return []transition{{Condition: c, cleared: true}}
}

// List returns the conditions, the most severe first.
func (b *Board) List() []Condition {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.SortedFunc(maps.Values(b.all), func(x, y Condition) int {
		return cmp.Or(cmp.Compare(y.Kind.Level(), x.Kind.Level()), cmp.Compare(x.Kind, y.Kind), cmp.Compare(x.About, y.About))
	})
}

// Details returns the details of the conditions of a kind, by subject.
func (b *Board) Details(kind Kind) map[string]string {
	out := map[string]string{}
	for _, c := range b.List() {
		if c.Kind == kind {
			out[c.About] = c.Detail
		}
	}
	return out
}

// Warnings returns the conditions in the form of the warnings of `info`.
func (b *Board) Warnings() (all []string) {
	for _, c := range b.List() {
		all = append(all, "WARNING: "+c.Text())
	}
	return all
}

// DropServices removes the conditions that managers set, when this host stops being one. It logs nothing, since they
// have not ended.
func (b *Board) DropServices() {
	b.change(func() []transition {
		maps.DeleteFunc(b.all, func(k key, _ Condition) bool { return !k.kind.Rule().Scope.OfHost() })
		return nil
	})
}
