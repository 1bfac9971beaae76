package dashboard

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

const pathTransfers = "/skep/transfers"

// move is a transfer of volumes from one node to another.
type move struct{ skepapi.TransferStatus }

func (m move) ended() bool {
	return m.Phase == cluster.TransferDone || m.Phase == cluster.TransferFailed
}

func (m move) has(volume string) bool {
	return slices.ContainsFunc(m.Volumes, func(o cluster.TransferVolume) bool { return o.Name == volume })
}

// Progress says how far a move is that has not ended.
func (m move) Progress() string {
	switch {
	case m.Phase == cluster.TransferRequested:
		return "looking for a node"
	case m.Phase == cluster.TransferInstalling, m.Phase == cluster.TransferStarting:
		return "waiting for its tasks"
	case m.Copied > 0 && m.Copied <= m.Total:
		return bytesText(m.Copied) + " of " + bytesText(m.Total)
	}

	return "copying"
}

// moves returns the moves of the last day, the oldest first.
func (s *source) moves(ctx context.Context) (moves []move, err error) {
	all, err := readDetails[[]skepapi.TransferStatus](ctx, s, pathTransfers)
	for _, t := range all {
		if t.Source == cluster.FromNode {
			moves = append(moves, move{t})
		}
	}

	return moves, err
}

// currentMoves returns the moves that have not ended, or none if they cannot be read.
func currentMoves(ctx context.Context, s *source) []move {
	all, _ := s.moves(ctx)
	return slices.DeleteFunc(all, move.ended)
}
