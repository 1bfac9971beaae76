package overlay

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/node/network/jsondir"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// savePause is the least time between two writes of the names.
const savePause = 250 * time.Millisecond

// savedNames keeps the names of networks for the next daemon, which answers with them until a manager has sent
// the current ones. They are as old as the load balancers in the kernel.
type savedNames struct {
	dir       jsondir.Dir
	wake      chan struct{}    // capacity 1
	earlier   map[string]*view // from the earlier daemon, with names only; never changed
	announced chan struct{}    // closed by the first complete set, which ends the use of earlier
	announce  func()
	written   map[string]*view // belongs to run
}

// namesRecord is the part of a network's items from which its names follow.
type namesRecord struct {
	Network   nodeapi.WantedNetwork
	Endpoints []*nodeapi.Endpoint
	Services  []*nodeapi.VirtualService
}

func loadNames(cfg Config) (*savedNames, error) {
	s := &savedNames{
		dir:  jsondir.Dir{Path: filepath.Join(cfg.Dir, "names"), Log: cfg.Log},
		wake: make(chan struct{}, 1), earlier: map[string]*view{}, announced: make(chan struct{}),
	}
	s.announce = sync.OnceFunc(func() { close(s.announced) })
	err := s.dir.Load(func(data []byte) error {
		var r namesRecord
		if err := json.Unmarshal(data, &r); err != nil {
			return err
		}
		n := newNetItems()
		n.net = &r.Network
		for _, e := range r.Endpoints {
			n.endpoints[e.TaskID] = e
		}
		for _, svc := range r.Services {
			n.services[svc.ServiceID] = svc
		}
		s.earlier[r.Network.ID] = n.view(nil, ownNode{})
		return nil
	})
	s.written = maps.Clone(s.earlier)
	return s, err
}

// current reports whether a manager has sent all networks to this daemon.
func (s *savedNames) current() bool {
	select {
	case <-s.announced:
		return true
	default:
		return false
	}
}

// changed is called after the views have changed. complete says that they now are all that the node has.
func (s *savedNames) changed(complete bool) {
	if complete {
		s.announce()
	}
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// run writes the names after changes, and a last time when ctx ends.
func (s *savedNames) run(ctx context.Context, views func() map[string]*view, report *health.Board) {
	const about = "DNS queries for the swarm's names"
	for last := false; !last; {
		select {
		case <-s.wake:
		case <-ctx.Done():
			last = true
		}
		if !s.current() {
			continue
		}
		pause := savePause
		if err := s.write(views()); err != nil {
			// Report only the first error, because the text differs with the file that failed.
			if _, known := report.Details(health.ResolverRestart)[about]; !known {
				report.Set(health.ResolverRestart, about, err.Error())
			}
			s.changed(false) // wakes this loop for a retry
			pause *= 10
		} else {
			report.Clear(health.ResolverRestart, about)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// write updates the files of the networks that have containers on this node.
func (s *savedNames) write(views map[string]*view) error {
	maps.DeleteFunc(views, func(_ string, v *view) bool {
		return !slices.ContainsFunc(v.endpoints, func(e *nodeapi.Endpoint) bool { return !v.remote[e.Addr].IsValid() })
	})
	var errs []error
	for id := range s.written {
		if views[id] != nil {
			continue
		}
		if err := s.dir.Remove(id); err != nil {
			errs = append(errs, err)
		} else {
			delete(s.written, id)
		}
	}
	for id, v := range views {
		if s.written[id] == v {
			continue
		}
		r := namesRecord{Network: nodeapi.WantedNetwork{ID: id, Subnet: v.net.Subnet, Gateway: v.net.Gateway, More: v.net.More}, Endpoints: v.endpoints}
		for _, t := range v.targets {
			r.Services = append(r.Services, t.svc)
		}
		if err := s.dir.Put(id, r); err != nil {
			errs = append(errs, err)
		} else {
			s.written[id] = v
		}
	}
	return errors.Join(errs...)
}

// namesOf returns the view that has the names of a network, or nil.
func (o *Overlay) namesOf(networkID string) *view {
	current := o.names.current() // read first: Apply sets the views before this becomes true
	if v := o.view(networkID); v != nil || current {
		return v
	}
	return o.names.earlier[networkID]
}

// NamesPending returns nil if this daemon has names of a network or will get none. Otherwise the channel is closed
// when a manager has sent them.
func (o *Overlay) NamesPending(networkID string) <-chan struct{} {
	if o.names.current() || o.namesOf(networkID) != nil {
		return nil
	}
	return o.names.announced
}
