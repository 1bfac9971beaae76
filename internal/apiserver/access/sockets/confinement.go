package sockets

import (
	"context"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/limit/poll"
)

// confineInterval is the time between two rounds of Run.
const confineInterval = 2 * time.Second

// Run calls Confine until ctx ends, since a socket can be older than the seals of its stacks.
func (s *Sockets) Run(ctx context.Context) error {
	for failed := false; ; {
		err := s.Confine()
		if err != nil && !failed {
			s.Log.Error("cannot write the list of sockets with limited rights", "err", err)
		}
		failed = err != nil

		if poll.Sleep(ctx, confineInterval) != nil {
			return nil
		}
	}
}

// Confine stores that the sockets whose stacks are all sealed are confined. It closes the connections of those, and of
// the sockets that have lost a stack with its seal. After an error they are confined until the daemon stops, and the next
// call writes the file again.
func (s *Sockets) Confine() error {
	if len(s.List()) == 0 {
		return nil
	}
	seals := s.Seals()

	s.mu.Lock()
	defer s.mu.Unlock()

	stacks := map[string][]string{}
	for i := range s.all {
		x := &s.all[i]
		wasConfined := x.Confined
		x.ClientRights = seals.Mark(x.ClientRights)
		stacks[x.Path] = seals.StacksOf(x.ClientRights)

		isLost := func(stack string) bool {
			return slices.Contains(x.Stacks, stack) && !slices.Contains(stacks[x.Path], stack)
		}
		narrowed := x.Confined != wasConfined || slices.ContainsFunc(s.stacks[x.Path], isLost)
		if m := s.open[x.Path]; m != nil && narrowed {
			m.SetIdentity(x.identity())
		}
		s.unsaved = s.unsaved || x.Confined != wasConfined
	}
	s.stacks = stacks

	if !s.unsaved {
		return nil
	}
	err := s.save(s.all)
	s.unsaved = err != nil

	return err
}
