package standby

import (
	"context"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// A node can reboot before it is found to be down. A recovery in that time must not take an older backup.
func TestTheStandbysOfANodeThatDoesNotAnswerAreNotForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := volumetest.New(t, "a")
		l := &Loop{Store: s.Store, facts: newFacts()}
		l.Nodes = func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }
		l.facts.nodes["a"] = &inventory{standbys: map[string]datacall.Standby{"data": {Snapshot: "last"}}}

		for _, wantComplete := range []bool{false, true} {
			l.readInventory(t.Context(), readInventory{nodeID: "a"})
			if have := l.facts.nodes["a"]; have.standbys["data"].Snapshot != "last" || l.facts.complete(s.View()) != wantComplete {
				t.Fatalf("the inventory is %+v, and should be complete: %t", have, wantComplete)
			}
			time.Sleep(answerWait)
		}
	})
}
