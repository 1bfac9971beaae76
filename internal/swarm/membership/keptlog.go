package membership

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// After a restore or a forced new cluster, a former manager that reaches the new swarm becomes a worker. Its Raft log may
// be newer than the backup, and the only one left, so the log is kept with the state, certificates and keys that open it,
// in a directory that can be used in place of Config.Dir.

// keptPrefix begins the name of such a directory.
const keptPrefix = "replaced-"

// markReplaced marks the managers that the first changes of a restored or forced swarm demote.
func markReplaced(changes []store.Change) []store.Change {
	for _, c := range changes {
		if n, is := c.Object.(*cluster.Node); is && n.Spec.Role == api.NodeRoleWorker {
			n.Replaced = true
		}
	}
	return changes
}

// keepIdentity copies the state and the manager's certificate into a new directory, before a worker's certificate
// replaces it. It does nothing on a worker, or if there is a copy already.
func (m *member) keepIdentity() error {
	st, _, _ := m.snapshot()
	if m.id.Peer().Role != api.NodeRoleManager || st.KeepLogIn != "" {
		return nil
	}
	name := keptPrefix + time.Now().UTC().Format("20060102T150405")
	dir := filepath.Join(m.cfg.Dir, name)
	if err := errors.Join(st.save(dir), copyFiles(filepath.Join(m.cfg.Dir, dirCerts), filepath.Join(dir, dirCerts))); err != nil {
		return fmt.Errorf("keeping the state of the replaced swarm: %w", errors.Join(err, os.RemoveAll(dir)))
	}
	m.update(func(s *state) { s.KeepLogIn = name })
	return nil
}

func copyFiles(from, to string) error {
	files, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	for _, f := range files {
		b, err := os.ReadFile(filepath.Join(from, f.Name()))
		if err != nil {
			return err
		}
		if err := atomicfile.WriteFile(filepath.Join(to, f.Name()), b); err != nil {
			return err
		}
	}
	return atomicfile.SyncDir(filepath.Dir(to))
}

// keepLog moves the Raft log and its keys into the directory that keepIdentity has made, if there is one. Idempotent.
func (m *member) keepLog() error {
	st, _, _ := m.snapshot()
	if st.KeepLogIn == "" {
		return nil
	}
	dir, keys := filepath.Join(m.cfg.Dir, st.KeepLogIn), filepath.Join(m.cfg.Dir, fileKeys)
	for _, path := range append(raftlog.Traces(filepath.Join(m.cfg.Dir, dirRaft)), keys, keys+".copy") {
		if err := os.Rename(path, filepath.Join(dir, filepath.Base(path))); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := errors.Join(atomicfile.SyncDir(dir), atomicfile.SyncDir(m.cfg.Dir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	m.update(func(s *state) { s.KeepLogIn = "" })
	sendLatest(m.logKept, struct{}{})
	return nil
}

// keptLogs returns the directories with logs of replaced swarms.
func keptLogs(dir string) (paths []string) {
	names, _ := fs.Glob(os.DirFS(dir), keptPrefix+"*") // the pattern is valid
	for _, name := range names {
		paths = append(paths, filepath.Join(dir, name))
	}
	return paths
}

// reportKeptLogs sets health.KeptLog until the operator has deleted these directories.
func (m *member) reportKeptLogs(ctx context.Context) error {
	defer m.cfg.Health.Replace(health.KeptLog, nil)
	for {
		var again <-chan time.Time
		dirs := map[string]string{}
		for _, dir := range keptLogs(m.cfg.Dir) {
			dirs[dir], again = m.cfg.Dir, time.After(m.ticks(announceTicks))
		}
		m.cfg.Health.Replace(health.KeptLog, dirs)
		select {
		case <-again:
		case <-m.logKept:
		case <-ctx.Done():
			return nil
		}
	}
}
