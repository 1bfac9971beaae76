package daemon

import (
	"cmp"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"sync"

	"github.com/skep-dev/skep/internal/front/httpapi"
	"github.com/skep-dev/skep/internal/node/dataserver"
	"github.com/skep-dev/skep/internal/node/engine/cgroup"
	"github.com/skep-dev/skep/internal/node/runtime"
	"github.com/skep-dev/skep/internal/swarm/membership"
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
			if program == "" {
				program, err = runtime.UnpackRestic(filepath.Join(c.DataRoot, "backup", "program"))
			}
			return program, err
		},
	}
	if err := os.RemoveAll(runner.RunDir); err != nil {
		log.Warn("cannot delete the keys of an interrupted backup", "err", err)
	}
	return dataserver.New(dataserver.Config{
		VolumeRoot: filepath.Join(c.DataRoot, "volumes"), RunDir: filepath.Join(c.ExecRoot, "data"),
		Volumes: r.volumes, Engine: r.engine, Images: r.images, Pull: r.share.Pull, Restic: runner, Log: log,
	})
}

// swarmData returns a function that returns the calls about volumes and backups, if node is a manager.
func swarmData(node *membership.Node) func() (httpapi.Data, error) {
	return func() (httpapi.Data, error) {
		if _, err := awaitManager(node); err != nil {
			return nil, err
		}
		return node.Data()
	}
}
