//go:build root

package nft

import (
	"errors"
	"testing"

	"github.com/skep-dev/skep/internal/node/network/namespace/namespacetest"
)

// Rules that change while they are read are read again.
func TestRulesChangeMeanwhile(t *testing.T) {
	ns := namespacetest.New(t)
	c, other := On(ns), On(ns)
	defer c.Close()
	defer other.Close()
	fault := errors.New("no such table")
	for _, x := range []struct{ changes, looks int }{{0, 1}, {2, 3}, {100, readTries}} {
		for _, want := range []error{nil, fault} {
			looks := 0
			err := c.Steady(func() error {
				if looks++; looks <= x.changes {
					b := other.Batch()
					b.RecreateTable(IP4, "other")
					if err := b.Commit(); err != nil {
						t.Fatal(err)
					}
				}
				return want
			})
			// The kernel may count a change of its own beside these.
			if looks < x.looks || looks > min(x.looks+1, readTries) || !errors.Is(err, want) {
				t.Errorf("%d changes: %d looks, %v; want %d, %v", x.changes, looks, err, x.looks, want)
			}
		}
	}
}
