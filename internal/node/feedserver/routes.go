package feedserver

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
)

const (
	maxWatchers = 16
	// applyTime is how long a task is reported as draining while a gateway has not applied its removal.
	applyTime = 15 * time.Second
)

// routes is what the gateways of a node serve, and which version each gateway has applied.
type routes struct {
	traffic *traffic.Node

	mu           sync.Mutex
	version      uint64
	services     map[string]*nodeapi.Route
	certificates map[string]*cluster.Secret
	storage      uint64 // the gateway's StorageVersion
	watchers     map[*watcher]struct{}
	removed      []removal                    // backends to which a gateway may still send requests, the oldest first
	lastCheck    uint64                       // the highest id of a check
	answers      map[uint64]chan<- feed.Visit // of the checks that have not ended, by id
}

// watcher is the stream of one gateway. routes.mu guards its fields.
type watcher struct {
	id      string
	wake    chan struct{} // capacity 1
	applied uint64
	busy    []string // see feed.Source.Applied

	// checksSites is false for a gateway of 1.3.
	checksSites bool
	// The next fields say what the gateway has not been sent yet.
	complete, certificates bool
	services               map[string]bool
	checks                 []feed.SiteCheck
}

// signal has the stream send an update.
func (w *watcher) signal() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

type removal struct {
	task    string
	version uint64
	at      time.Time
}

func newRoutes(t *traffic.Node) *routes {
	return &routes{
		traffic: t, services: map[string]*nodeapi.Route{}, certificates: map[string]*cluster.Secret{}, watchers: map[*watcher]struct{}{},
		answers: map[uint64]chan<- feed.Visit{},
		version: uint64(time.Now().UnixNano()), // higher than the versions that a gateway has from an earlier daemon
	}
}

// apply updates the routes and wakes the watchers. If complete is set, items replace all routes and certificates.
func (r *routes) apply(complete bool, items []nodeapi.Item) {
	r.mu.Lock()
	defer r.mu.Unlock()
	changes := map[string]*nodeapi.Route{}
	certificates, oldStorage := complete, r.storage
	if complete {
		clear(r.certificates)
		for id := range r.services {
			changes[id] = nil
		}
	}
	for _, it := range items {
		switch {
		case it.Kind == nodeapi.ItemRoute:
			changes[it.ID] = it.Route
		case it.Kind == nodeapi.ItemGateway && it.Gateway != nil:
			r.storage = it.Gateway.StorageVersion
		case it.Kind == nodeapi.ItemCertificate && it.Secret != nil:
			r.certificates[it.ID], certificates = it.Secret, true
		case it.Kind == nodeapi.ItemCertificate:
			delete(r.certificates, it.ID)
			certificates = true
		}
	}
	if len(changes) == 0 && !certificates && oldStorage == r.storage {
		return
	}
	r.version++
	for id, s := range changes {
		r.replace(id, s)
	}
	for w := range r.watchers {
		w.certificates = w.certificates || certificates
		for id := range changes {
			w.services[id] = true
		}
		w.signal()
	}
	r.reportDraining()
	if len(r.removed) > 0 {
		time.AfterFunc(applyTime, r.expireRemovals)
	}
}

// expireRemovals keeps a gateway that hangs from delaying the stop of tasks.
func (r *routes) expireRemovals() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.removed) > 0 {
		r.reportDraining()
	}
}

// replace changes the route of a service, or removes it if s is nil, and adds the backends that it has lost to
// r.removed. r.mu must be held.
func (r *routes) replace(id string, s *nodeapi.Route) {
	old, stays := r.services[id], map[string]bool{}
	if s == nil {
		delete(r.services, id)
	} else {
		r.services[id] = s
		for _, b := range s.Backends {
			stays[b.Task] = true
		}
	}
	if old == nil {
		return
	}
	for _, b := range old.Backends {
		if !stays[b.Task] {
			r.removed = append(r.removed, removal{b.Task, r.version, time.Now()})
		}
	}
}

// reportDraining forgets the removals that all watchers have applied, and reports as draining the tasks of the
// remaining ones, and those at which a gateway has open requests. r.mu must be held.
func (r *routes) reportDraining() {
	applied := r.version
	for w := range r.watchers {
		applied = min(applied, w.applied)
	}
	r.removed = slices.DeleteFunc(r.removed, func(x removal) bool { return x.version <= applied || time.Since(x.at) >= applyTime })
	var tasks []string
	for _, x := range r.removed {
		tasks = append(tasks, x.task)
	}
	for w := range r.watchers {
		tasks = append(tasks, w.busy...)
	}

	slices.Sort(tasks)
	r.traffic.SetDraining(slices.Compact(tasks))
}

// watch adds a watcher, whose first update is complete.
func (r *routes) watch(id string, checksSites bool) (*watcher, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.watchers) == maxWatchers {
		return nil, errs.Unavailablef("%d gateways are connected already", maxWatchers)
	}
	w := &watcher{id: id, checksSites: checksSites, wake: make(chan struct{}, 1), complete: true, certificates: true, services: map[string]bool{}}
	for id := range r.services {
		w.services[id] = true
	}
	r.watchers[w] = struct{}{}
	return w, nil
}

func (r *routes) unwatch(w *watcher) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.watchers, w)
	r.reportDraining()
}

// close reports no task as draining any more, without waiting for the watchers to apply the removals.
func (r *routes) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.removed = nil
	clear(r.watchers)
	r.reportDraining()
}

// applied implements feed.Source.Applied for a watcher.
func (r *routes) applied(id string, version uint64, busy []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for w := range r.watchers {
		if w.id == id {
			w.applied = max(w.applied, min(version, r.version))
			w.busy = busy
		}
	}
	r.reportDraining()
}

// next returns what a watcher has not been sent yet, and marks it as sent.
func (r *routes) next(w *watcher) feed.Update {
	r.mu.Lock()
	defer r.mu.Unlock()
	u := feed.Update{Version: r.version, Complete: w.complete, StorageVersion: r.storage, Checks: w.checks}
	w.checks = nil
	for _, id := range slices.Sorted(maps.Keys(w.services)) {
		s := r.services[id]
		if s == nil {
			u.Removed = append(u.Removed, id)
			continue
		}
		service := feed.Service{ID: id, Name: s.Name, Created: s.Created, Compiled: s.Compiled, Counted: s.Counted}
		service.Interrupted, service.Stopped = s.Interrupted, s.Stopped
		service.Lost = s.Lost
		service.Maintenance = feed.Maintenance(s.Maintenance)
		for _, b := range s.Backends {
			service.Backends = append(service.Backends, feed.Backend(b))
		}
		u.Services = append(u.Services, service)
	}
	if w.certificates {
		all := []feed.Certificate{}
		for _, id := range slices.Sorted(maps.Keys(r.certificates)) {
			all = append(all, feed.Certificate{Secret: r.certificates[id].Spec.Name, PEM: r.certificates[id].Spec.Data})
		}
		u.Certificates = &all
	}
	w.complete, w.certificates, w.services = false, false, map[string]bool{}
	return u
}

// counted reports whether the load of a service is reported.
func (r *routes) counted(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.services[id] != nil && r.services[id].Counted
}

// name returns the name of a service, or "" if it has no route.
func (r *routes) name(id string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return cmp.Or(r.services[id], &nodeapi.Route{}).Name
}
