package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/node/keptlog"
	"github.com/skep-dev/skep/internal/node/reclaim"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// rotateFile is in the data roots whose logs are rotated by default. Those of 1.0.0 lack it, and keep all lines.
const rotateFile = "rotate-logs"

// markIfNew creates rotateFile in a data root that no daemon has used yet, which it tells by the missing engine id.
func markIfNew(root string) error {
	if _, err := os.Stat(filepath.Join(root, "engine-id")); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return atomicfile.Save(filepath.Join(root, rotateFile), []byte("json-file logs without max-size are rotated\n"))
}

// rotatesLogs reports whether the data root has rotateFile.
func (c *Config) rotatesLogs() bool {
	_, err := os.Stat(filepath.Join(c.DataRoot, rotateFile))
	return err == nil
}

// unlimitedLogs reports whether the logs of containers without options of their own grow for ever.
func (c *Config) unlimitedLogs() bool {
	d := spec.Daemon{Defaults: spec.Defaults{RotateLogs: c.rotatesLogs()}}
	files, hasFiles := d.LogFiles(container.LogConfig{Type: c.LogDriver, Config: c.LogOpts})
	return hasFiles && files.MaxSize == 0
}

// openDisk creates the components that keep the disk from filling. They come before the stores that they clear, which
// open adds to r.stores.
func (r *components) openDisk(c *Config, records *record.Store, log *slog.Logger) {
	r.stores = &reclaim.Stores{
		Dir: c.DataRoot, Records: records, Logs: openKeptLogs(c, log), Needed: r.neededImages, Tasks: r.tasks, Started: time.Now(),
	}
	r.disk = reclaim.New(reclaim.Config{
		Dir: c.DataRoot, Threshold: c.ReclaimThreshold, Measure: reclaim.Measure, Inventory: r.stores, Health: r.health, Log: log,
	})
}

// openKeptLogs opens the logs of former tasks. By default they get a twentieth of the disk, and at most 1 GiB.
func openKeptLogs(c *Config, log *slog.Logger) *keptlog.Store {
	budget := c.KeptLogs
	if budget < 0 {
		u, _ := reclaim.Measure(c.DataRoot) // not expected to fail: the daemon has just used the directory
		budget = min(u.Size/20, 1<<30)
	}
	logs, err := keptlog.Open(filepath.Join(c.DataRoot, "kept-logs"), budget)
	if err != nil {
		log.Warn("cannot read or trim the kept logs", "err", err)
	}
	return logs
}

// beforeRemoval returns engine.Config.BeforeRemoval. It keeps the log of a task, and notes the last use of the image.
func (r *components) beforeRemoval(log *slog.Logger) func(context.Context, record.Record) {
	s := r.stores
	return func(ctx context.Context, rec record.Record) {
		if err := image.NewSwarmStore(s.Images).Used(ctx, rec.ImageID, rec.State.Finished); err != nil {
			log.Debug("cannot note the use of an image", "image", rec.ImageID, "err", err)
		}
		if !rec.Swarm { // not the container of a task
			return
		}
		r.disk.Wake()
		taskLabels := rec.Config.Labels
		l := keptlog.Log{
			ServiceID: taskLabels[cluster.LabelServiceID], TaskID: taskLabels[cluster.LabelTaskID], Slot: skepapi.SlotOfName(taskLabels[cluster.LabelTaskName]),
			Created: rec.Created, Ended: rec.State.Finished,
		}
		if l.Ended.Before(l.Created) { // Finished is zero for a container that has never run
			l.Ended = l.Created
		}
		if err := s.Logs.Keep(l, s.Records.LogPath(rec.ID)); err != nil {
			log.Warn("cannot keep the log of a task", "task", l.TaskID, "err", err)
		}
	}
}

// reportDatabases implements layerdb.Config.Report.
func (r *components) reportDatabases(ctx context.Context, report nodeapi.DatabaseReport) ([]nodeapi.DatabaseOrder, error) {
	return membership.Reporter{Node: r.link.node.Load()}.Databases(ctx, report)
}

// neededImages implements reclaim.Stores.Needed. A host outside of a swarm keeps all images, since the swarm may be
// about to be restored on it.
func (r *components) neededImages(ctx context.Context, refs []string) ([]string, error) {
	if r.link.NodeID() == "" {
		return refs, nil
	}
	return r.share.Needed(ctx, refs)
}

// tasks implements reclaim.Stores.Tasks.
func (r *components) tasks() (ended, images []string) {
	if a := r.agent.Load(); a != nil {
		return a.Tasks()
	}
	return nil, nil
}

// serveDisk answers a nodeapi.DiskQuery.
func serveDisk(dir string, stores *reclaim.Stores) dispatch.StreamHandler {
	reading := keylock.NewMutex() // one request at a time reads all directories
	return func(ctx context.Context, decode func(any) error, send func([]byte) error) error {
		var q nodeapi.DiskQuery
		if err := decode(&q); err != nil {
			return err
		}
		u, err := reclaim.Measure(dir)
		if err != nil {
			return err
		}
		d := skepapi.NodeDisk{Size: u.Size, Free: u.Free}
		for _, path := range q.Paths {
			_, err := os.Stat(path)
			d.Exists = append(d.Exists, err == nil)
		}
		if q.Details {
			if err := reading.LockContext(ctx); err != nil {
				return err
			}
			defer reading.Unlock()
			if d.Details, err = stores.Details(ctx); err != nil {
				return err
			}
		}
		raw, err := json.Marshal(d)
		if err != nil {
			return err
		}
		return send(raw)
	}
}
