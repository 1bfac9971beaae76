package daemon

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"sync"

	apibuild "github.com/moby/moby/api/types/build"

	"github.com/skep-dev/skep/internal/node/build"
	"github.com/skep-dev/skep/internal/node/engine/cgroup"
	"github.com/skep-dev/skep/internal/node/runtime"
	"github.com/skep-dev/skep/internal/node/volume/dataserver"
	"github.com/skep-dev/skep/internal/node/volume/still"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// backupCgroup is the cgroup of restic. It is beside those of the containers, since weights only count among siblings,
// and since systemd cannot restart a unit whose cgroup has passed controllers on to children.
const backupCgroup = "backup"

// newDataServer returns the server that moves and backs up this host's volumes. restic is unpacked when it is first needed.
func newDataServer(c *Config, r *components, log *slog.Logger) *dataserver.Server {
	var (
		mu      sync.Mutex
		program string
		warn    sync.Once
	)
	background := cgroup.New(r.host, path.Join(cmp.Or(c.CgroupParent, "/skep"), backupCgroup))
	runner := &restic.Runner{
		Background: func(pid int) {
			if err := background.AddBackground(pid); err != nil {
				warn.Do(func() { log.Warn("cannot lower the weight of backups, which may slow down services", "err", err) })
			}
		},
		CacheDir: filepath.Join(c.DataRoot, "backup", "cache"), RunDir: filepath.Join(c.ExecRoot, "data", "restic"),
		Program: func() (_ string, err error) {
			mu.Lock()
			defer mu.Unlock()
			if program = cmp.Or(program, os.Getenv("SKEP_TEST_RESTIC")); program == "" { // see scripts/build-test-restic.sh
				program, err = runtime.UnpackRestic(filepath.Join(c.DataRoot, "backup", "program"))
			}
			return program, err
		},
	}
	if err := os.RemoveAll(runner.RunDir); err != nil {
		log.Warn("cannot delete the keys of an interrupted backup", "err", err)
	}
	server := dataserver.New(dataserver.Config{
		VolumeRoot: filepath.Join(c.DataRoot, "volumes"), RunDir: filepath.Join(c.ExecRoot, "data"),
		Volumes: r.volumes, Engine: r.engine, Images: r.images, Pull: r.share.Pull, Dial: r.link.DialPeer, Restic: runner, Log: log,
		MakeRoom: r.disk.MakeRoom,
	})
	r.stores.Stills = server.StillCopies()
	return server
}

// caches is the builder, whose prune also removes snapshots. It is the only request of `system prune` for caches, also
// with the docker command. `skep builder prune` adds a filter to spare them.
type caches struct {
	*build.Builder
	stills *still.Copies
}

// Prune prunes the build cache and, unless opts has a filter or a limit, the snapshots that no backup is using.
func (c caches) Prune(ctx context.Context, opts build.PruneOptions) (apibuild.CachePruneReport, error) {
	report, err := c.Builder.Prune(ctx, opts)
	if err != nil || !reflect.DeepEqual(opts, build.PruneOptions{All: opts.All}) {
		return report, err
	}
	for _, item := range c.stills.List(ctx, still.Unheld) {
		if dropped, err := c.stills.Drop(item.Name); err != nil {
			return report, err
		} else if dropped {
			report.CachesDeleted = append(report.CachesDeleted, "snapshot of volume "+item.Name)
			report.SpaceReclaimed += uint64(item.Space)
		}
	}
	return report, nil
}
