// Package agent runs the swarm's tasks on a node. It receives assignments from the managers, runs one worker
// for each task, and reports the observed status. Tasks are stored on disk, so that a restarted daemon finds
// its containers and continues before it reaches a manager. The agent never talks to managers: a
// dispatch.Client passes it assignments and reads its statuses. swarm creates one for each node.
package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Network is the part of network.Manager that the agent uses.
type Network interface {
	Apply(ctx context.Context, complete bool, items []nodeapi.Item) error
	LeaveSwarm(ctx context.Context) error
	// Connected records whether this node is connected to a manager. It does not block.
	Connected(yes bool)
}

// Gateway is the node's side of the gateway; see feedserver.Server.
type Gateway interface {
	Apply(complete bool, items []nodeapi.Item)
	// Prepare provides the image, and returns the mounts that the container needs.
	Prepare(ctx context.Context) ([]mount.Mount, error)
}

// Config configures an Agent. All fields but Log are required, unless they say what nil means.
type Config struct {
	// Dir stores the tasks. It must survive a reboot.
	Dir string
	// RunDir stores the payloads of secrets and configs. It is cleared by a reboot, and should be in memory.
	RunDir  string
	Runtime Runtime
	Network Network
	NodeID  string
	// Describe returns the node's description. Templates use its host name and platform.
	Describe func() swarm.NodeDescription
	// Leases is nil if no volume can be recovered automatically.
	Leases Leases
	// Starts is a semaphore that limits how many tasks are created or started at once. It is shared with the
	// engine. If it is nil, the agent uses its own.
	Starts chan struct{}
	// Registries is called with the certificates of the swarm's own registries, by HOST:PORT, when
	// they change; see labels.Registry. If it is nil, tasks use the host's settings only.
	Registries func(map[string][]byte)
	// Provided asks a manager for the value of a plugin's secret, for a task of this node. If it is nil, such
	// secrets are unavailable.
	Provided func(ctx context.Context, task, secret string) (nodeapi.Provided, error)
	// Volumes mounts cluster volumes. If it is nil, tasks cannot use them.
	Volumes Volumes
	// LocalVolumes guards and keeps the data of tasks. If it is nil, nodeapi.WantedData has no effect.
	LocalVolumes LocalVolumes
	// Retain reports whether the stopped container of a removed task must stay, and then sees to its removal. If it is nil,
	// none stays.
	Retain func(ctx context.Context, id string) bool
	// PortOwner names the program that listens on a TCP port of the host, or returns "". If it is nil, none is named.
	PortOwner func(port uint16) string
	// Gateway serves the tasks of the gateway. If it is nil, they fail.
	Gateway Gateway
	// Sockets are those of the containers. If it is nil, the kernel is asked.
	Sockets Sockets
	// Sealed stores the seals across restarts. If it is nil, only the agent knows them.
	Sealed Sealed
	// Chown sets the owner of the file of a secret or config. If it is nil, os.Chown is used.
	Chown  func(name string, uid, gid int) error
	Health *health.Board
	Log    *slog.Logger
}

// retryAfter is the delay before a retry after a temporary error.
const retryAfter = time.Second

// networkTimeout is how long Assign waits for a network that cannot be set up. After that, the assignment
// counts as applied. The network is still retried, and the tasks that need it wait and report the error.
const networkTimeout = 5 * time.Second

// Agent runs a node's tasks. Run owns the workers.
type Agent struct {
	cfg     Config
	log     *slog.Logger
	assigns chan assignment
	ended   chan string   // IDs of tasks whose workers have finished
	changed chan struct{} // capacity 1

	workers       map[string]*worker       // owned by Run
	tasksOf       map[string]int           // the number of workers, by service ID; owned by Run
	dataPathItems map[itemKey]nodeapi.Item // the current items for Network.Apply, for retries; guarded by mu
	wg            sync.WaitGroup
	fence         fence        // has its own lock
	pullBackoff   pullBackoff  // has its own lock
	pullFailures  pullFailures // has its own lock
	handover      handover     // has its own lock
	trail         trail        // has its own lock

	mu       sync.Mutex
	statuses map[string]cluster.Status         // guarded by mu
	networks map[string]*nodeapi.WantedNetwork // guarded by mu
	secrets  map[string]*cluster.Secret        // guarded by mu
	configs  map[string]*cluster.Config        // guarded by mu
	volumes  map[string]*nodeapi.WantedVolume  // guarded by mu
	services map[string]map[string]string      // the labels of each task's service, by task ID; guarded by mu
	images   map[string]string                 // the image of each task, by task ID; guarded by mu
	provided map[providedKey][]byte            // cached values of plugins' secrets; guarded by mu
	charges  map[string]payloadCharge          // by task; guarded by mu
	seals    cluster.Seals                     // replaced, never changed; guarded by mu
	netErr   error                             // the last error of Network.Apply; guarded by mu
}

type itemKey struct {
	kind nodeapi.ItemKind
	id   string
}

type assignment struct {
	ctx      context.Context
	complete bool
	items    []nodeapi.Item
	done     chan error
}

// New returns an agent. It does no I/O.
func New(cfg Config) *Agent {
	if cfg.Chown == nil {
		cfg.Chown = os.Chown
	}
	if cfg.Sockets == nil {
		cfg.Sockets = kernelSockets{}
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Starts == nil {
		cfg.Starts = engine.NewStarts()
	}
	if cfg.Describe == nil {
		cfg.Describe = func() swarm.NodeDescription { return swarm.NodeDescription{} }
	}
	var seals cluster.Seals
	if cfg.Sealed != nil {
		seals = cfg.Sealed.Seals()
	}
	return &Agent{
		cfg: cfg, log: cfg.Log, seals: seals, charges: map[string]payloadCharge{},
		assigns: make(chan assignment), ended: make(chan string), changed: make(chan struct{}, 1),
		fence:        fence{changed: make(chan struct{}, 1), lostAt: time.Now(), tasks: map[string]*fencedTask{}},
		pullFailures: pullFailures{changed: make(chan struct{}, 1), registries: map[string]string{}},
		workers:      map[string]*worker{}, tasksOf: map[string]int{}, dataPathItems: map[itemKey]nodeapi.Item{},
		images:   map[string]string{},
		statuses: map[string]cluster.Status{}, services: map[string]map[string]string{}, networks: map[string]*nodeapi.WantedNetwork{},
		secrets: map[string]*cluster.Secret{}, configs: map[string]*cluster.Config{}, volumes: map[string]*nodeapi.WantedVolume{}, provided: map[providedKey][]byte{},
	}
}

// Run resumes the tasks found on disk and applies assignments until ctx ends. Containers keep running after it
// returns.
func (a *Agent) Run(ctx context.Context) error {
	records, err := a.load()
	if err != nil {
		return fmt.Errorf("agent: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer a.wg.Wait()
	defer cancel()
	for _, r := range records {
		a.trail.load(r.Task.ID, r.Steps)
	}
	a.spawn(ctx, records)
	fenced := make(chan struct{}, 1)
	a.wg.Go(func() { a.enforceFences(ctx, fenced) })
	if a.cfg.Leases != nil {
		a.wg.Go(func() { a.renewLeases(ctx) })
	}
	a.wg.Go(func() { a.reportPaused(ctx) })
	defer a.cfg.Health.Replace(health.TaskPullsFail, nil)
	for {
		var retry <-chan time.Time
		if a.networkErr() != nil {
			retry = time.After(retryAfter)
		}
		select {
		case as := <-a.assigns:
			as.done <- a.apply(ctx, as)
		case id := <-a.ended:
			a.forget(id)
		case <-fenced:
			for id, w := range a.workers {
				if a.fence.reason(id) != "" && len(w.updates) == 0 { // any update wakes the worker
					w.updates <- taskUpdate{fenced: true}
				}
			}
		case <-a.pullFailures.changed:
			a.cfg.Health.Replace(health.TaskPullsFail, a.pullFailures.list())
		case <-retry:
			a.setNetworkErr(a.cfg.Network.Apply(ctx, true, a.networkItems()))
		case <-ctx.Done():
			return nil
		}
	}
}

// Assign applies an assignment: all items if complete is set, or else the changed ones. It returns when the
// workers have been notified and the data path is updated.
func (a *Agent) Assign(ctx context.Context, complete bool, items []nodeapi.Item) error {
	as := assignment{ctx: ctx, complete: complete, items: items, done: make(chan error, 1)}
	select {
	case a.assigns <- as:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	select {
	case err := <-as.done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Statuses returns the observed status of every task on the node, by task ID.
func (a *Agent) Statuses() map[string]cluster.Status {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.statuses)
}

// Changed signals each change of Statuses. Signals are coalesced, and there must be only one reader.
func (a *Agent) Changed() <-chan struct{} { return a.changed }

// apply applies an assignment. Networks come first, so that they exist when a task starts, and so that a task
// has left the load balancers before it is stopped.
func (a *Agent) apply(ctx context.Context, as assignment) error {
	a.applySeals(as.complete, as.items)
	forNetwork := a.storeItems(as)
	a.updateRegistries()
	err := a.cfg.Network.Apply(ctx, as.complete, forNetwork)
	a.setNetworkErr(err)
	if a.cfg.Gateway != nil {
		a.cfg.Gateway.Apply(as.complete, as.items)
	}
	a.updateWorkers(ctx, as)
	if err == nil {
		return nil
	}
	if nodeapi.Concerning(err) == nil { // no part of err affects all networks
		// The error only blocks the tasks of particular networks, so the assignment does not wait for retries.
		a.cfg.Health.Set(health.DataPath, dataPathSubject, err.Error())
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, networkTimeout)
	defer cancel()
	stop := context.AfterFunc(as.ctx, cancel)
	defer stop()
	for {
		select {
		case <-time.After(retryAfter):
		case <-ctx.Done():
			a.cfg.Health.Set(health.DataPath, dataPathSubject, err.Error())
			return nil
		}
		err = a.cfg.Network.Apply(ctx, true, a.networkItems())
		a.setNetworkErr(err)
		if err == nil {
			return nil
		}
	}
}

// storeItems stores all items but tasks, and returns those that must be passed to Network.Apply.
func (a *Agent) storeItems(as assignment) (forNetwork []nodeapi.Item) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if as.complete {
		clear(a.dataPathItems)
		clear(a.networks)
		clear(a.secrets)
		clear(a.configs)
		clear(a.volumes)
	}
	for _, it := range as.items {
		switch it.Kind {
		case nodeapi.ItemNetwork:
			if it.Network == nil {
				delete(a.networks, it.ID)
			} else {
				a.networks[it.ID] = it.Network
			}
		case nodeapi.ItemSecret, nodeapi.ItemProvided:
			if it.Secret == nil {
				delete(a.secrets, it.ID)
			} else {
				a.secrets[it.ID] = it.Secret
			}
			continue
		case nodeapi.ItemConfig:
			if it.Config == nil {
				delete(a.configs, it.ID)
			} else {
				a.configs[it.ID] = it.Config
			}
			continue
		case nodeapi.ItemVolume:
			if it.Volume == nil {
				delete(a.volumes, it.ID)
			} else {
				a.volumes[it.ID] = it.Volume
			}
			continue
		case nodeapi.ItemSeal, nodeapi.ItemBorder: // the network reads them from Config.Sealed, but must know when
			forNetwork = append(forNetwork, it)
			continue
		case nodeapi.ItemPeer, nodeapi.ItemEndpoint, nodeapi.ItemService, nodeapi.ItemHost, nodeapi.ItemGuarded, nodeapi.ItemProxied, nodeapi.ItemGateway:
			// Stored below. Guarded and proxied items are services, in it.Service.
		default:
			continue
		}
		if it.Network != nil && it.Network.Driver != overlay && it.Network.ConfigFrom == "" {
			continue // a predefined network such as host or bridge, which the node does not have to create
		}
		forNetwork = append(forNetwork, it)
		key := itemKey{it.Kind, it.ID}
		if it.Network == nil && it.Peer == nil && it.Endpoint == nil && it.Service == nil && it.Host == nil && it.Gateway == nil { // a removal
			delete(a.dataPathItems, key)
		} else {
			a.dataPathItems[key] = it
		}
	}
	maps.DeleteFunc(a.provided, func(p providedKey, _ []byte) bool { return a.secrets[p.secret] == nil })
	return forNetwork
}

// updateRegistries passes the registry certificates among the secrets to Config.Registries.
func (a *Agent) updateRegistries() {
	if a.cfg.Registries == nil {
		return
	}
	a.mu.Lock()
	all := map[string][]byte{}
	for _, id := range slices.Sorted(maps.Keys(a.secrets)) {
		for _, at := range a.secrets[id].Registries() {
			all[at] = a.secrets[id].Spec.Data
		}
	}
	a.mu.Unlock()
	a.cfg.Registries(all)
}

const overlay = "overlay"

// networkItems returns all current items for Network.Apply, sorted by kind and ID.
func (a *Agent) networkItems() []nodeapi.Item {
	a.mu.Lock()
	defer a.mu.Unlock()
	keys := slices.SortedFunc(maps.Keys(a.dataPathItems), func(x, y itemKey) int {
		if x.kind != y.kind {
			return int(x.kind) - int(y.kind)
		}
		if x.id < y.id {
			return -1
		}
		return 1
	})
	all := make([]nodeapi.Item, 0, len(keys))
	for _, k := range keys {
		all = append(all, a.dataPathItems[k])
	}
	return all
}

// updateWorkers sends each worker the desired state of its task, and starts workers for new tasks. handover is updated
// first, so that a task that starts sees which of its predecessors are stopping.
func (a *Agent) updateWorkers(ctx context.Context, as assignment) {
	desired := map[string]*nodeapi.WantedTask{} // nil for a task that is no longer assigned
	if as.complete {
		for id := range a.workers {
			desired[id] = nil
		}
	}
	for _, it := range as.items {
		if it.Kind == nodeapi.ItemTask {
			desired[it.ID] = it.Task
		}
	}
	for id, t := range desired {
		a.handover.update(id, t)
	}
	var added []record
	for _, id := range slices.Sorted(maps.Keys(desired)) {
		if t := desired[id]; t == nil || a.workers[id] != nil {
			a.updateWorker(id, t)
		} else if r, ok := a.accept(t); ok {
			added = append(added, r)
		}
	}
	a.spawn(ctx, added)
}

func (a *Agent) updateWorker(id string, t *nodeapi.WantedTask) {
	if t != nil {
		a.track(t)
	}
	a.send(id, taskUpdate{task: t})
}

// track records a task's image, the labels of its service, and the fence timeout that they set.
func (a *Agent) track(t *nodeapi.WantedTask) {
	a.fence.track(t)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.services[t.ID] = t.ServiceLabels
	if t.Spec != nil && t.Spec.ContainerSpec != nil {
		a.images[t.ID] = t.Spec.ContainerSpec.Image
	}
}

// Tasks returns the IDs of the tasks that have ended, and the images of the others.
func (a *Agent) Tasks() (ended, images []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for id, ref := range a.images {
		if a.statuses[id].State.Terminal() {
			ended = append(ended, id)
		} else {
			images = append(images, ref)
		}
	}
	return ended, images
}

// ServiceLabels returns the current labels of a task's service, or nil if the task is not on this node. They must not be changed.
func (a *Agent) ServiceLabels(task string) map[string]string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.services[task]
}

// send passes an update to a task's worker, if it has one. It never blocks: it first empties the channel, on which
// only Run's goroutine sends.
func (a *Agent) send(id string, update taskUpdate) {
	w := a.workers[id]
	if w == nil {
		return
	}
	select {
	case <-w.updates: // replace an unread update
	default:
	}
	w.updates <- update
}

// accept records a new task. It returns false if the task is invalid.
func (a *Agent) accept(t *nodeapi.WantedTask) (record, bool) {
	if !validID(t.ID) || t.Spec == nil {
		a.log.Warn("ignoring a task with an invalid ID or no spec", "task", t.ID)
		return record{}, false
	}
	r := record{Task: t, Status: cluster.Status{State: cluster.StateAccepted, At: time.Now(), Message: "accepted"}}
	a.trail.add(t.ID, "accepted by the node", time.Time{})
	if err := a.save(r); err != nil {
		a.log.Warn("cannot save a task's record; it may be lost at a restart", "task", t.ID, "err", err)
	}
	return r, true
}

// spawn starts the workers of tasks. It first adds all tasks to a.handover, so that none starts before a.handover knows
// the predecessor that may still use its volumes.
func (a *Agent) spawn(ctx context.Context, records []record) {
	for _, r := range records {
		a.handover.add(volumeUser{task: r.Task, storage: storageOf(r.Task, a.cfg.Describe), gone: r.Gone})
	}
	for _, r := range records {
		w := &worker{a: a, updates: make(chan taskUpdate, 1), task: r.Task, status: r.Status, gone: r.Gone}
		a.workers[r.Task.ID] = w
		a.tasksOf[r.Task.ServiceID]++
		a.track(r.Task)
		w.publish()
		a.wg.Go(func() { w.run(ctx) })
	}
}

// forget drops a task whose worker has ended.
func (a *Agent) forget(id string) {
	service := a.workers[id].task.ServiceID
	if a.tasksOf[service]--; a.tasksOf[service] == 0 {
		delete(a.tasksOf, service)
		a.pullFailures.reset(service)
	}
	delete(a.workers, id)
	a.fence.forget(id)
	if err := a.erase(id); err != nil {
		a.log.Warn("cannot remove a task's record", "task", id, "err", err)
	}
	a.mu.Lock()
	delete(a.statuses, id)
	delete(a.services, id)
	delete(a.images, id)
	delete(a.charges, id)
	a.mu.Unlock()
	a.trail.end(id)
	a.signal()
}

func (a *Agent) publish(id string, st cluster.Status) {
	st.Err, st.Message = sanitize.WithoutRPC(st.Err), sanitize.WithoutRPC(st.Message)
	a.mu.Lock()
	a.statuses[id] = st
	a.mu.Unlock()
	a.signal()
}

func (a *Agent) signal() {
	select {
	case a.changed <- struct{}{}:
	default:
	}
}

func (a *Agent) networkErr() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.netErr
}

// dataPathSubject is the subject of the health condition for errors of Network.Apply.
const dataPathSubject = "this node's part of the swarm's networks"

func (a *Agent) setNetworkErr(err error) {
	a.mu.Lock()
	a.netErr = err
	a.mu.Unlock()
	if err == nil { // Clear logs, which may block, so mu is not held
		a.cfg.Health.Clear(health.DataPath, dataPathSubject)
	}
}

// Leave stops and removes the containers of all tasks, and the swarm's networks on this host. It must be
// called after Run has returned. If it fails, another call completes the work.
func (a *Agent) Leave(ctx context.Context) error {
	records, err := a.load()
	if err != nil {
		return fmt.Errorf("agent: %w", err)
	}
	if a.cfg.Registries != nil {
		a.cfg.Registries(nil)
	}
	if a.cfg.Gateway != nil {
		a.cfg.Gateway.Apply(true, nil)
	}
	tasks := map[string]*nodeapi.WantedTask{}
	for id, w := range a.workers { // their records may be missing if the disk was full
		tasks[id] = w.task
	}
	for _, r := range records {
		tasks[r.Task.ID] = r.Task
	}
	var g errgroup.Group
	g.SetLimit(16)
	for id, t := range tasks {
		g.Go(func() error {
			if err := a.removeContainer(ctx, t); err != nil {
				return fmt.Errorf("task %s: %w", id, err)
			}
			if err := a.unmountVolumes(ctx, t); err != nil { // a missing plugin must not prevent leaving the swarm
				a.log.Warn("cannot unmount a cluster volume", "task", id, "err", err)
			}
			return a.erase(id)
		})
	}
	err = g.Wait()
	a.applySeals(true, nil)
	return errors.Join(err, a.cfg.Network.LeaveSwarm(ctx), os.RemoveAll(a.cfg.RunDir))
}
