package dataserver

import (
	"context"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Report sends the list of this node's volumes to the leader. Outside of a swarm it does nothing.
type Report func(ctx context.Context, report nodeapi.VolumeReport) error

const (
	reportTimeout = 10 * time.Second
	// Failed reports are repeated after a time between these.
	minRetry, maxRetry = 100 * time.Millisecond, 15 * time.Second
	sweepEvery         = 6 * time.Hour
	// searchEvery is how often mounted volumes are searched for databases.
	searchEvery = 5 * time.Second
)

// Connected triggers a report after a session has begun, since the leader may not know the volumes. It does not block.
func (s *Server) Connected() {
	select {
	case s.connected <- struct{}{}:
	default:
	}
}

// Refresh searches all mounted volumes for databases, and returns when the leader has the result or a report has failed.
func (s *Server) Refresh(ctx context.Context) error {
	done := make(chan struct{})
	select {
	case s.refreshes <- done:
	case <-ctx.Done():
		return ctx.Err()
	}

	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// report reports the volumes after each change, and deletes the snapshots that are not needed.
func (s *Server) report(ctx context.Context, send Report) {
	databases := volume.DatabaseFinder{Store: s.Volumes}
	search := time.NewTicker(searchEvery)
	defer search.Stop()
	var refreshed chan struct{} // of the Refresh that waits for the next report
	for retry := minRetry; ; {
		report, err := s.keeper().Report()
		if err == nil {
			if n := len(report.Volumes); n > nodeapi.MaxReportedVolumes {
				s.Log.Warn("this node has more volumes than the swarm keeps track of", "volumes", n, "limit", nodeapi.MaxReportedVolumes)
				// Kept volumes go first, since they would count as missing.
				slices.SortStableFunc(report.Volumes, func(a, b nodeapi.ReportedVolume) int { return rank(a) - rank(b) })
				report.Volumes = report.Volumes[:nodeapi.MaxReportedVolumes]
			}
			databases.Fill(report.Volumes)
			attempt, cancel := context.WithTimeout(ctx, reportTimeout)
			if err = send(attempt, report); err == nil {
				s.keeper().Reported(report)
			}
			cancel()
			s.sweep(ctx)
		}
		if refreshed != nil {
			close(refreshed)
			refreshed = nil
		}
		wait := sweepEvery
		if err == nil {
			retry = minRetry
		} else {
			s.Log.Debug("cannot report the volumes of this node, will retry", "err", err)
			wait, retry = retry, min(2*retry, maxRetry)
		}
		for timeout := time.After(wait); ; {
			select {
			case <-search.C:
				if err := s.keeper().AttachDatabases(ctx); err != nil && ctx.Err() == nil {
					s.Log.Warn("cannot keep an anonymous volume that has a database", "err", err)
				}
				if !databases.Refresh(volume.DueSearches) {
					continue
				}
			case done := <-s.refreshes:
				if !databases.Refresh(volume.AllSearches) && len(s.keeper().Changed()) == 0 && err == nil {
					close(done)
					continue
				}
				refreshed = done
			case <-s.keeper().Changed():
			case <-s.connected:
			case <-timeout:
			case <-ctx.Done():
				return
			}
			break
		}
	}
}

func rank(v nodeapi.ReportedVolume) int {
	if v.Kept {
		return 0
	}
	return 1
}

// sweep deletes expired volumes and unneeded snapshots in the background, unless a backup step or another sweep is running.
func (s *Server) sweep(ctx context.Context) {
	if !s.backingUp.TryLock() {
		return // the next change or the timer does it
	}
	s.sweeps.Go(func() { // deleting many files must not delay the next report
		defer s.backingUp.Unlock()
		if err := s.keeper().Expire(ctx); err != nil && ctx.Err() == nil {
			s.Log.Warn("cannot delete a removed volume", "err", err)
		}
		err := s.stills.Sweep(func(name string) bool {
			_, err := s.Volumes.Data(name)
			return err == nil
		})
		if err != nil {
			s.Log.Warn("cannot delete the snapshot of a volume", "err", err)
		}
	})
}

func (s *Server) keeper() volume.Keeper { return volume.Keeper{Store: s.Volumes} }
