package dispatch

import (
	"testing"
	"time"
)

func TestAHostIsLostOnlyWhenItDoesNotAnswer(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, _ := oneLeader(w)
		n1.stop()
		w.suspect(true, "w1")
		settle(time.Minute)
		before := w.store.View().Node("w1")
		if !before.Down() || before.Lost() {
			t.Fatalf("with only its daemon away, the node is %+v", before.Status)
		}

		w.mu.Lock()
		w.answer = false // gossip has nothing new to say
		w.mu.Unlock()
		settle(10 * time.Second)
		if n := w.store.View().Node("w1"); !n.Lost() || !n.Status.Since.Equal(before.Status.Since) {
			t.Errorf("after a power cut, the node is %+v", n.Status)
		}
	})
}
