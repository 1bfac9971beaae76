// Package layerdb finds databases in the writable layers of tasks' containers, and reports them to the leader. It keeps such
// a container after its task until the leader answers that the database is to be copied to a volume, or is not needed.
package layerdb

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/limit/wakeup"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/nodeapi"
)

const (
	// The pause between two searches of a container grows with its age, from idleInterval to maxPause. Each entry that
	// was read adds entryPause.
	idleInterval, maxPause, entryPause = 5 * time.Second, time.Minute, 20 * time.Millisecond
	// busyInterval replaces idleInterval for busyTime after a question of the leader, which may go on to order a copy.
	busyInterval, busyTime = 200 * time.Millisecond, time.Minute
	// askInterval is the time between two reports while an ended container waits for an order. busyAskInterval replaces it
	// for busyTime.
	askInterval, busyAskInterval = 10 * time.Second, time.Second
	// reportTimeout limits a report, and retainTimeout one that delays the end of a task.
	reportTimeout, retainTimeout = 10 * time.Second, 2 * time.Second
	// maxPerStack keeps one stack from filling the report.
	maxPerStack = 64

	notesFile = "databases.json"
)

// Containers works with the layers of containers; engine.LayerData implements it.
type Containers interface {
	Dirs(ctx context.Context, id string) (engine.LayerDirs, error)
	CopyToVolume(ctx context.Context, id, path string, to volume.CreateRequest) error
	Remove(ctx context.Context, id string, opts engine.RemoveOptions) error
}

// Config configures a Watcher.
type Config struct {
	Records    *record.Store
	Containers Containers
	// Report sends a report to the leader, and returns its orders.
	Report func(context.Context, nodeapi.DatabaseReport) ([]nodeapi.DatabaseOrder, error)
	Log    *slog.Logger
}

// Watcher watches the containers of one node. It is safe for concurrent use.
type Watcher struct {
	Config
	wake      chan struct{} // capacity 1
	reporting keylock.Mutex // held during a report, so that the leader gets them in their order
	noting    keylock.Mutex // held while notes are changed

	mu        sync.Mutex
	watched   map[string]watched         // by container; guarded by mu
	reported  []nodeapi.ReportedDatabase // the last that the leader has got; guarded by mu
	answered  time.Time                  // when it has, or zero; guarded by mu
	orders    []nodeapi.DatabaseOrder    // its answer; guarded by mu
	busyUntil time.Time                  // guarded by mu
}

// watched is what is known of a container.
type watched struct {
	notes
	layer engine.LayerDirs
	found []cluster.LayerDatabase
	// next is the time of the next search, and final means that the last one came after the container's end.
	next  time.Time
	final bool
	// copies has the result of the last attempt to copy each path: "" or the error.
	copies map[string]string
}

// notes are stored with a container.
type notes struct {
	// Orphan means that its task is gone, so that no agent will remove it.
	Orphan bool `json:",omitempty"`
	// Released are the paths of the databases that are no longer needed.
	Released []string `json:",omitempty"`
}

// New returns a Watcher. It does no I/O.
func New(cfg Config) *Watcher {
	return &Watcher{
		Config: cfg, wake: make(chan struct{}, 1), reporting: keylock.NewMutex(), noting: keylock.NewMutex(), watched: map[string]watched{},
	}
}

// Run searches, reports and carries out orders until ctx ends.
func (w *Watcher) Run(ctx context.Context) error {
	for {
		w.pass(ctx)

		interval := idleInterval
		w.mu.Lock()
		if time.Now().Before(w.busyUntil) && len(w.reported) > 0 {
			interval = busyInterval
		}
		w.mu.Unlock()

		select {
		case <-w.wake:
		case <-wakeup.After(interval):
		case <-ctx.Done():
			return nil
		}
	}
}

func (w *Watcher) pass(ctx context.Context) {
	all := w.tasks()
	for _, rec := range all {
		if c := w.get(rec.ID); !c.final && (!rec.State.Running() || !time.Now().Before(c.next)) {
			w.search(ctx, rec)
		}
	}

	if w.reportIsDue(w.list(all)) {
		if err := w.report(ctx, reportTimeout); err != nil {
			w.Log.Debug("cannot report the databases in containers, will retry", "err", err)
		}
	}

	w.mu.Lock()
	orders := w.orders
	w.orders = nil
	w.mu.Unlock()
	for _, o := range orders {
		w.carryOut(ctx, o)
	}

	w.sweep(ctx, all)
}

// tasks returns the containers of tasks that have been started, the oldest first.
func (w *Watcher) tasks() []record.Record {
	all := slices.DeleteFunc(w.Records.All(), func(rec record.Record) bool { return !rec.Swarm || !rec.State.WasRunning })
	slices.Reverse(all)

	return all
}

// Refresh searches the containers of some tasks, and returns when the leader has the result.
func (w *Watcher) Refresh(ctx context.Context, q nodeapi.DatabaseQuery) error {
	for _, rec := range w.tasks() {
		if slices.Contains(q.Tasks, rec.Config.Labels[cluster.LabelTaskID]) && !w.get(rec.ID).final {
			w.search(ctx, rec)
		}
	}

	if list := w.list(w.tasks()); len(list) == 0 && !w.reportIsDue(list) {
		return nil
	}

	defer w.hurry()
	return w.report(ctx, reportTimeout)
}

// Holds reports whether a container that has ended must not be deleted yet.
func (w *Watcher) Holds(ctx context.Context, id string) bool {
	entry, err := w.Records.Find(id)
	if err != nil {
		return false
	}

	rec := entry.View()
	if !rec.Swarm || !rec.State.WasRunning {
		return false
	}
	if !w.get(id).final {
		w.search(ctx, rec)
	}

	c := w.get(id)
	if len(c.found) == 0 {
		return false
	}

	return slices.ContainsFunc(w.list(w.tasks()), func(d nodeapi.ReportedDatabase) bool { return d.Container == id })
}

// Retain is Holds for the container of a task that is being removed. If it returns true, the Watcher removes the container
// in time.
func (w *Watcher) Retain(ctx context.Context, id string) bool {
	if !w.Holds(ctx, id) {
		return false
	}

	w.note(id, func(n *notes) { n.Orphan = true })
	_ = w.report(ctx, retainTimeout) // while the leader knows the task; Run repeats it
	w.hurry()

	return true
}

func (w *Watcher) hurry() {
	w.mu.Lock()
	w.busyUntil = time.Now().Add(busyTime)
	w.mu.Unlock()

	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// get returns what is known of a container. It reads the notes of one that is new to the Watcher.
func (w *Watcher) get(id string) watched {
	w.mu.Lock()
	c, known := w.watched[id]
	w.mu.Unlock()
	if known {
		return c
	}

	if raw, err := os.ReadFile(w.Records.File(id, notesFile)); err == nil {
		_ = json.Unmarshal(raw, &c.notes) // without them, the container only stays longer
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if _, known := w.watched[id]; !known {
		w.watched[id] = c
	}

	return w.watched[id]
}

// change changes what is known of a container. f must replace its lists and maps, not change them.
func (w *Watcher) change(id string, f func(*watched)) {
	w.get(id)

	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.watched[id]
	f(&c)
	w.watched[id] = c
}

// note changes the notes of a container, and stores them.
func (w *Watcher) note(id string, f func(*notes)) {
	w.noting.Lock()
	defer w.noting.Unlock()

	w.change(id, func(c *watched) { f(&c.notes) })
	raw, _ := json.Marshal(w.get(id).notes) // notes can always be encoded
	if err := atomicfile.WriteFile(w.Records.File(id, notesFile), raw); err != nil {
		w.Log.Warn("cannot store what has become of a container's database", "container", id[:12], "err", err)
	}
}

// search searches the layer of a container. After an error, the last result stays.
func (w *Watcher) search(ctx context.Context, rec record.Record) {
	s := search{layer: w.get(rec.ID).layer, workDir: rec.Config.WorkingDir, created: rec.Created}

	var err error
	if s.layer.Written == "" {
		s.layer, err = w.Containers.Dirs(ctx, rec.ID)
	}
	if err == nil {
		err = s.run()
	}
	if err != nil {
		w.Log.Debug("cannot search a container for databases", "container", rec.ID[:12], "err", err)
		return
	}

	pause := min(max(time.Since(rec.State.Started)/4, idleInterval), maxPause) + time.Duration(s.entries)*entryPause
	w.change(rec.ID, func(c *watched) {
		if !c.final { // a search that began earlier may end later
			c.layer, c.found, c.next, c.final = s.layer, s.found, time.Now().Add(pause), !rec.State.Running()
		}
	})
}

// list returns the databases of containers that are still needed, as far as the limits allow.
func (w *Watcher) list(all []record.Record) (list []nodeapi.ReportedDatabase) {
	perStack := map[string]int{}

	for _, rec := range all {
		c, labels := w.get(rec.ID), rec.Config.Labels
		if c.final && time.Since(rec.State.Finished) > cluster.LayerRetention {
			continue
		}

		for _, d := range c.found {
			d.Container, d.Task, d.Service = rec.ID, labels[cluster.LabelTaskID], labels[cluster.LabelServiceName]
			d.Path, d.Stack, d.Started = printable(d.Path), printable(labels[cluster.LabelStack]), rec.State.Started.UTC().Truncate(time.Second)
			if c.final {
				d.Ended = slices.MaxFunc([]time.Time{d.Started, rec.State.Finished.UTC().Truncate(time.Second)}, time.Time.Compare)
			}

			isFull := perStack[d.Stack] == maxPerStack || len(list) == nodeapi.MaxReportedDatabases
			if isFull || slices.Contains(c.Released, d.Path) {
				continue
			}

			failure, tried := c.copies[d.Path]
			d.Err = printable(failure)
			list = append(list, nodeapi.ReportedDatabase{LayerDatabase: d, Copied: tried && failure == ""})
			perStack[d.Stack]++
		}
	}

	return list
}

// printable returns a text that a container may have chosen, fit for the report.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, text[:min(len(text), maxPath)])
}

// reportIsDue reports whether the leader lacks a list, or may have an order for it by now.
func (w *Watcher) reportIsDue(list []nodeapi.ReportedDatabase) bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	interval := askInterval
	if time.Now().Before(w.busyUntil) {
		interval = busyAskInterval
	}
	awaitsOrder := func(d nodeapi.ReportedDatabase) bool {
		return d.Copied || !d.Runs() && time.Since(w.answered) >= interval
	}

	sameExceptWrites := func(a, b nodeapi.ReportedDatabase) bool {
		a.Written = b.Written
		return a == b
	}

	return w.answered.IsZero() || !slices.EqualFunc(list, w.reported, sameExceptWrites) || slices.ContainsFunc(list, awaitsOrder)
}

// report sends the list to the leader, and leaves its orders to Run.
func (w *Watcher) report(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := w.reporting.LockContext(ctx); err != nil {
		return err
	}
	defer w.reporting.Unlock()

	list := w.list(w.tasks())
	orders, err := w.Report(ctx, nodeapi.DatabaseReport{Databases: list})
	if err != nil {
		return err
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.reported, w.answered, w.orders = list, time.Now(), orders

	return nil
}

// carryOut copies or releases a database of a container that has ended.
func (w *Watcher) carryOut(ctx context.Context, o nodeapi.DatabaseOrder) {
	if entry, err := w.Records.Find(o.Container); err != nil || entry.ID != o.Container {
		return
	}

	c := w.get(o.Container)
	if failure, tried := c.copies[o.Path]; !c.final || slices.Contains(c.Released, o.Path) || o.Volume != "" && tried && failure == "" {
		return
	}
	if o.Volume == "" {
		w.note(o.Container, func(n *notes) { n.Released = append(slices.Clip(n.Released), o.Path) })
		return
	}

	failure := ""
	if err := w.Containers.CopyToVolume(ctx, o.Container, o.Path, volume.CreateRequest{Name: o.Volume, Labels: o.Labels}); err != nil {
		w.Log.Warn("cannot copy a database to its volume", "container", o.Container[:12], "volume", o.Volume, "err", err)
		failure = err.Error()
	} else {
		w.Log.Info("copied a database to its volume", "container", o.Container[:12], "volume", o.Volume)
		defer w.hurry()
	}

	w.change(o.Container, func(c *watched) {
		c.copies = maps.Collect(maps.All(c.copies))
		c.copies[o.Path] = failure
	})
}

// sweep removes the orphans that are no longer needed, and forgets the containers that are gone.
func (w *Watcher) sweep(ctx context.Context, all []record.Record) {
	for _, rec := range all {
		if !w.get(rec.ID).Orphan || w.Holds(ctx, rec.ID) || !w.get(rec.ID).final {
			continue
		}
		if err := w.Containers.Remove(ctx, rec.ID, engine.RemoveOptions{Volumes: true}); err != nil && !errdefs.IsNotFound(err) {
			w.Log.Debug("cannot remove the container of a former task, will retry", "container", rec.ID[:12], "err", err)
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.watched) > len(all) {
		maps.DeleteFunc(w.watched, func(id string, _ watched) bool {
			_, err := w.Records.Find(id)
			return err != nil
		})
	}
}
