package dataserver

import (
	"context"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// Report sends the list of this node's volumes to the leader. Outside of a swarm it does nothing.
type Report func(ctx context.Context, volumes []cluster.ReportedVolume) error

const (
	reportTimeout = 10 * time.Second
	// Failed reports are repeated after a time between these.
	minRetry, maxRetry = 100 * time.Millisecond, 15 * time.Second
	sweepEvery         = 6 * time.Hour
)

// Connected triggers a report after a session has begun, since the leader may not know the volumes. It does not block.
func (s *Server) Connected() {
	select {
	case s.connected <- struct{}{}:
	default:
	}
}

// report reports the volumes after each change, and deletes the still copies that are not needed.
func (s *Server) report(ctx context.Context, send Report) {
	for retry := minRetry; ; {
		list, err := s.Volumes.Report()
		if err == nil {
			if len(list) > cluster.MaxReportedVolumes {
				s.Log.Warn("this node has more volumes than the swarm keeps track of", "volumes", len(list), "limit", cluster.MaxReportedVolumes)
			}
			attempt, cancel := context.WithTimeout(ctx, reportTimeout)
			err = send(attempt, list[:min(len(list), cluster.MaxReportedVolumes)])
			cancel()
			s.sweep()
		}
		wait := sweepEvery
		if err == nil {
			retry = minRetry
		} else {
			s.Log.Debug("cannot report the volumes of this node, will retry", "err", err)
			wait, retry = retry, min(2*retry, maxRetry)
		}
		select {
		case <-s.Volumes.Changed():
		case <-s.connected:
		case <-time.After(wait):
		case <-ctx.Done():
			return
		}
	}
}

// sweep deletes unneeded still copies in the background, unless a backup step or another sweep is running.
func (s *Server) sweep() {
	if !s.backingUp.TryLock() {
		return // the next change or the timer does it
	}
	s.sweeps.Go(func() { // deleting many files must not delay the next report
		defer s.backingUp.Unlock()
		err := s.stills.Sweep(func(name string) bool {
			_, err := s.Volumes.Data(name)
			return err == nil
		})
		if err != nil {
			s.Log.Warn("cannot delete the still copy of a volume", "err", err)
		}
	})
}
