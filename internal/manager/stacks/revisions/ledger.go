package revisions

import (
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
)

// Ledger is a copy of a stack's record and revisions, which a call or a step of the loop changes. Changes returns the
// writes, so all of them take effect together or not at all.
type Ledger struct {
	Stack   *cluster.Stack
	History cluster.History
	Now     time.Time
	View    store.View // from which it was read

	edited map[int]bool   // the revisions that are copies, by number
	others []store.Change // of other objects
}

// NewLedger returns the ledger of a stack, which need not have a record.
func NewLedger(now time.Time, v store.View, name string) *Ledger {
	return &Ledger{
		Stack: new(*cmp.Or(store.Stacks.Get(v, name), &cluster.Stack{Name: name})), History: store.History(v, name),
		Now: now.UTC(), View: v, edited: map[int]bool{},
	}
}

// Edit returns a revision of the history for changes.
func (l *Ledger) Edit(number int) *cluster.Revision {
	at := slices.IndexFunc(l.History, func(r *cluster.Revision) bool { return r.Number == number })
	if !l.edited[number] {
		l.History[at], l.edited[number] = clone(l.History[at]), true
	}

	return l.History[at]
}

// Add adds a revision in a phase under the next number, and drops the oldest beyond cluster.MaxRevisions. The live one
// and the last that served outlast any number of failures.
func (l *Ledger) Add(r cluster.Revision, phase cluster.Phase) *cluster.Revision {
	if l.Stack.Revision == 0 && len(store.ServicesOf(l.View, l.Stack.Name)) == 0 {
		l.Stack.NoLinkLocal = true
	}

	l.Stack.Revision++
	r.Meta, r.Stack, r.Number = cluster.Meta{}, l.Stack.Name, l.Stack.Revision
	r.Enter(phase, l.Now)
	l.History, l.edited[r.Number] = append(l.History, &r), true

	if len(l.History) > cluster.MaxRevisions {
		live, served := l.History.Live(), l.History.Find((*cluster.Revision).HasServed)
		at := slices.IndexFunc(l.History, func(r *cluster.Revision) bool { return r != live && r != served })
		l.History = slices.Delete(l.History, at, at+1)
	}

	return &r
}

// DropNewest removes the last revision, which must not have been submitted, so that the next one gets its number.
func (l *Ledger) DropNewest() {
	l.History = l.History[:len(l.History)-1]
	l.Stack.Revision--
}

// Write adds changes of other objects.
func (l *Ledger) Write(changes ...store.Change) { l.others = append(l.others, changes...) }

// Changes returns the writes for what has changed.
func (l *Ledger) Changes() []store.Change {
	changes := slices.Clone(l.others)

	for _, old := range store.History(l.View, l.Stack.Name) {
		if l.History.Get(old.Number).Number == 0 {
			changes = append(changes, store.Revisions.Delete(old))
		}
	}

	for _, r := range l.History {
		if !l.edited[r.Number] {
			continue
		}

		old := store.Revisions.Get(l.View, cluster.RevisionID(r.Stack, r.Number))
		if old == nil {
			changes = append(changes, store.Revisions.Create(r))
			continue
		}
		if r.Meta = old.Meta; !store.Equal(r, old) {
			changes = append(changes, store.Revisions.Update(r))
		}
	}

	l.Stack.Oldest = 0
	if len(l.History) > 0 {
		l.Stack.Oldest = l.History[0].Number
	}

	// The record is written with each change, so that two steps which have read the same history conflict. It comes first,
	// since only its error makes the later step try again.
	switch old := store.Stacks.Get(l.View, l.Stack.Name); {
	case old == nil:
		changes = slices.Insert(changes, 0, store.Stacks.Create(l.Stack))
	case len(changes) > 0 || !reflect.DeepEqual(old, l.Stack):
		changes = slices.Insert(changes, 0, store.Stacks.Update(l.Stack))
	}

	return changes
}

// begin hands a revision to the loop, in place of the one that it carries out or watches. If that one has not served,
// an undo of r covers its changes too.
func (l *Ledger) begin(r *cluster.Revision, records Records) {
	if current := l.History.Current(); current.Number != 0 {
		l.supersede(l.Edit(current.Number), r)
	}

	for _, name := range records.TakeBack(l) {
		warn(r, "the stack no longer has the host name "+name+": another one has taken it since the removal")
	}

	r.Order.Planned = false
	r.Enter(cluster.Waiting, l.Now)
}

// supersede ends a revision for a later one, which may be nil.
func (l *Ledger) supersede(r, by *cluster.Revision) {
	if r.Phase == cluster.Monitoring {
		r.Remarks = append(r.Remarks, "its monitoring has ended with the next revision")
		r.Enter(cluster.Served, l.Now)
		return
	}

	if r.Order != nil && by != nil && len(r.Order.Before) > 0 {
		before := maps.Collect(maps.All(by.Order.Before))
		maps.Copy(before, r.Order.Before)
		by.Order.Before, by.Order.FormerValues = before, r.Order.FormerValues
	}

	l.abandon(r)
	r.Enter(cluster.Superseded, l.Now)
}

// supersedeHeld ends the blocked revision before r, if there is one.
func (l *Ledger) supersedeHeld(r *cluster.Revision) {
	held := l.History.Find(func(x *cluster.Revision) bool { return x.Phase == cluster.Blocked && x != r })
	if held.Number != 0 {
		l.supersede(l.Edit(held.Number), r)
	}
}

// Halt ends the revisions that could still create a service. A restore ends with its content.
func (l *Ledger) Halt(reason string) {
	l.cancelCommits(reason)
	l.supersedeHeld(nil)
	if r := l.History.Current(); r.Number != 0 && !restoring(r) {
		l.supersede(l.Edit(r.Number), nil)
	}
}

// postpone gives new numbers to the revisions for which waits holds, so that they still come after the newest one. The
// history is in the order in which revisions run.
func (l *Ledger) postpone(waits func(cluster.Phase) bool) {
	for _, r := range slices.Clone(l.History[:len(l.History)-1]) {
		if waits(r.Phase) {
			moved := clone(r)
			l.History = slices.DeleteFunc(l.History, func(x *cluster.Revision) bool { return x == r })
			l.Add(*moved, moved.Phase)
		}
	}
}

// awaitsTurn reports whether a revision in a phase may still run after an undo or a restart.
func awaitsTurn(p cluster.Phase) bool { return p.Unbuilt() || p == cluster.Blocked }

// dropContents removes the configs of all but the last cluster.MaxContents contents. Those that the live revision, the
// last that served or an open one needs outlast any number of failures.
func (l *Ledger) dropContents(stored []*cluster.Config) {
	live, served := l.History.Live(), l.History.Find((*cluster.Revision).HasServed)
	lastUse, needed := map[string]int{}, map[string]bool{live.ConfigID: true, served.ConfigID: true}
	for _, r := range l.History {
		if r.ConfigID != "" {
			lastUse[r.ConfigID] = r.Number
		}
		if r.Order != nil {
			needed[r.ConfigID], needed[r.Order.Limit], needed[l.History.Get(r.Order.Fallback).ConfigID] = true, true, true
		}
	}

	stored = slices.SortedStableFunc(slices.Values(stored), func(a, b *cluster.Config) int { return lastUse[a.ID] - lastUse[b.ID] })
	excess := len(stored) + 1 - cluster.MaxContents // one is being added
	for _, c := range stored {
		if excess > 0 && !needed[c.ID] {
			excess--
			l.Write(store.Configs.Delete(c))
		}
	}
}

func clone(r *cluster.Revision) *cluster.Revision {
	var out cluster.Revision
	encoded, _ := json.Marshal(r) // a revision can always be encoded
	_ = json.Unmarshal(encoded, &out)

	return &out
}

// Limits of the texts in a revision.
const maxText, maxWarning, maxWarnings = 4000, 1000, 100

func clean(text string) string { return sanitize.Shorten(sanitize.Text(text), maxText) }

// warn adds a warning to a revision, unless it has that one or too many.
func warn(r *cluster.Revision, text string) {
	text = sanitize.Shorten(sanitize.Text(text), maxWarning)
	if len(r.Warnings) < maxWarnings && !slices.Contains(r.Warnings, text) {
		r.Warnings = append(r.Warnings, text)
	}
}
