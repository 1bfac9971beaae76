package dispatch

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
)

// allSampled is a Load that samples every service.
type allSampled struct{}

func (allSampled) Add(string, traffic.Report) {}

func (allSampled) Sampled(v store.View) (ids []string) {
	for _, s := range v.Services() {
		ids = append(ids, s.ID)
	}
	slices.Sort(ids)
	return ids
}

// TestManySampledServicesAreSentByNode checks that the list is bounded, and still has every service that runs on
// the node.
func TestManySampledServicesAreSentByNode(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.addNode("m1", manager)
		w.addNode("w1", worker)
		for i := range 1001 {
			w.service(fmt.Sprint("s", i), "")
		}
		m1 := w.manager("m1")
		m1.Load = allSampled{}
		w.lead(m1)
		n := w.node("w1", worker, "m1:2377")
		var want []string
		for i, service := range []string{"s0", "s999"} {
			w.task(fmt.Sprint("t", i), service, "w1", "", 1)
			settle(time.Second)
			if want = append(want, service); !slices.Equal(n.told().Sampled, want) {
				t.Fatalf("the node samples %d services, want %v", len(n.told().Sampled), want)
			}
		}
	})
}
