package health

import (
	"maps"
	"slices"
	"time"
)

// Gap is a check without a result. While it lasts, the absence of the problems that the check would find means nothing,
// so their alerts stay open.
type Gap struct {
	// Kinds are the kinds that the check would find. NodeID and ServiceID limit their subjects, unless they are empty.
	Kinds             []Kind
	NodeID, ServiceID string
	// Subject names what is unknown, and Reason says why. If Subject is empty, the gap is not listed among the
	// problems.
	Subject, Reason string
	Since           time.Time
	// Overdue means that the result should have come long ago, which is a problem by itself.
	Overdue bool
}

// Gaps are the checks that have no result now.
type Gaps []Gap

// Hide reports whether a problem may still be there although it is not found. alert is its Kind.Alert, and the ids are
// empty if it has no such subject.
func (all Gaps) Hide(alert, nodeID, serviceID string) bool {
	return slices.ContainsFunc(all, func(g Gap) bool {
		ofNode := g.NodeID == "" || g.NodeID == nodeID
		ofService := g.ServiceID == "" || g.ServiceID == serviceID

		return ofNode && ofService && slices.ContainsFunc(g.Kinds, func(k Kind) bool { return k.Alert() == alert })
	})
}

// KindsOf returns the kinds that have one of the scopes.
func KindsOf(scopes ...Scope) (kinds []Kind) {
	for _, r := range Rules() {
		if slices.Contains(scopes, r.Scope) {
			kinds = append(kinds, r.Kind)
		}
	}

	return kinds
}

// SetGap records that the check with a name has no result. A gap with the same subject keeps its beginning.
func (b *Board) SetGap(check string, g Gap) {
	b.change(func() []transition {
		g.Since = time.Now()
		if old, exists := b.gaps[check]; exists && old.Subject == g.Subject {
			g.Since = old.Since
		}
		b.gaps[check] = g

		return nil
	})
}

// ClearGap records that the check with a name has a result.
func (b *Board) ClearGap(check string) {
	b.change(func() []transition {
		delete(b.gaps, check)
		return nil
	})
}

// Gaps returns the checks of this host that have no result.
func (b *Board) Gaps() (all Gaps) {
	if b == nil {
		return nil
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	for _, check := range slices.Sorted(maps.Keys(b.gaps)) {
		all = append(all, b.gaps[check])
	}

	return all
}
