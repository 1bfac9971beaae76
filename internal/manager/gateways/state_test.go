package gateways

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// state is the store of a swarm that a test writes to.
type state struct {
	*store.Store
	t     *testing.T
	index uint64
}

func newState(t *testing.T) *state {
	s := &state{Store: store.New(), t: t}
	s.apply(store.PutCluster(&cluster.Cluster{ID: "swarm", Format: store.Format}))
	return s
}

func (s *state) apply(changes ...store.Change) {
	s.t.Helper()
	s.index++
	if err := s.Apply(s.index, store.Entry{At: time.Unix(int64(s.index), 0), Changes: changes}); err != nil {
		s.t.Fatal(err)
	}
}
