package feedserver

import (
	"context"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/nodeapi"
)

const (
	maintenancePoll = 20 * time.Millisecond
	maintenanceWait = 10 * time.Second // the leader gives up earlier
)

// ServeMaintenance is the handler for streams of the kind nodeapi.KindMaintenance.
func (s *Server) ServeMaintenance(ctx context.Context, decode func(any) error, send func([]byte) error) error {
	var query nodeapi.MaintenanceQuery
	if err := decode(&query); err != nil {
		return err
	}

	r := s.current()
	if r == nil {
		return errs.Unavailablef("this node has no gateway")
	}

	ctx, cancel := context.WithTimeout(ctx, maintenanceWait)
	defer cancel()

	var version uint64
	for {
		if version == 0 {
			version = r.versionWith(query)
		}

		applied, err := r.maintenanceApplied(version)
		if err != nil {
			return err
		}
		if applied {
			return send([]byte("{}"))
		}

		if err := poll.Sleep(ctx, maintenancePoll); err != nil {
			return err
		}
	}
}

// versionWith returns the version of the routes if they are as a query wants them, or else 0.
func (r *routes) versionWith(query nodeapi.MaintenanceQuery) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, id := range query.Services {
		if s := r.services[id]; s != nil && s.Maintenance != query.Want {
			return 0
		}
	}

	return r.version
}

// maintenanceApplied reports whether a gateway is connected, and all have applied a version other than 0. It returns an
// error if one of them ignores maintenance.
func (r *routes) maintenanceApplied(version uint64) (bool, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	applied := version != 0 && len(r.watchers) > 0
	for w := range r.watchers {
		if !w.checksSites { // both came with 1.4
			return false, errs.NotImplementedf("the gateway is too old for maintenance")
		}
		applied = applied && w.applied >= version
	}

	return applied, nil
}
