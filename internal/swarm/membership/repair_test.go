package membership

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/manager/state/store"
)

// spoil flips 64 bytes in the middle of each file that matches a pattern. If the pattern begins with "!",
// it removes the files instead.
func (h *host) spoil(patterns ...string) {
	h.t.Helper()
	for _, p := range patterns {
		p, gone := strings.CutPrefix(p, "!")
		files, err := filepath.Glob(filepath.Join(h.dir, p))
		if err != nil || len(files) == 0 {
			h.t.Fatalf("%s: no such file (%v)", p, err)
		}
		for _, f := range files {
			if gone {
				err = os.RemoveAll(f)
			} else {
				err = flipFile(f)
			}
			if err != nil {
				h.t.Fatal(err)
			}
		}
	}
}

func flipFile(path string) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if strings.HasSuffix(path, ".wal") { // most of it is not written yet
		b = b[:2000]
	}
	for i := len(b) / 2; i < min(len(b), len(b)/2+64); i++ {
		b[i] ^= 0xA5
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.WriteAt(b, 0)
	return err
}

// TestDamagedManagerRecovers checks that a manager that loses any of its files recovers by itself from the
// others, as the same node and with all writes.
func TestDamagedManagerRecovers(t *testing.T) {
	t.Parallel()
	hosts := []*host{newHost(t, "58.0", 1), newHost(t, "58.0", 2), newHost(t, "58.0", 3)}
	hosts[0].init(quick())
	hosts[1].join(hosts[0], asManager)
	hosts[2].join(hosts[0], asManager)
	all := map[string]string{"host1": "manager ready reachable", "host2": "manager ready reachable", "host3": "manager ready reachable"}
	expectNodes(t, hosts[0], all)
	for i, damage := range [][]string{
		{"raft/wal/*.wal"}, {"!raft"}, {"raft/wal/wal-meta.db"}, {"!raft-keys.json*"}, {"raft-keys.json*"},
		{"state.json", "certificates/swarm-node.key", "!certificates/swarm-node.crt", "raft.mark"},
	} {
		h := hosts[1+i%2]
		h.kill()
		write(t, []*host{hosts[0], hosts[2-i%2]}, func(v store.View) store.Change {
			n := *v.Node(hosts[0].NodeID())
			spec := *n.Spec
			spec.Labels = map[string]string{"round": strings.Join(damage, " ")}
			n.Spec = &spec
			return store.Nodes.Update(&n)
		})
		h.spoil(damage...)
		h.start()
		eventually(t, "the manager has the full state again", func() (bool, any) {
			mgr, err := h.manager()
			if err != nil {
				return false, err
			}
			n := mgr.store.View().Node(hosts[0].NodeID())
			return n != nil && n.Spec.Labels["round"] == strings.Join(damage, " ") && mgr.raft.MissingEntries() == nil, mgr.raft.MissingEntries()
		})
		expectNodes(t, h, all)
	}
}

// TestDamagedLogsWaitForALeader: two of three logs are damaged. Without a leader they may be the only
// ones left, so they are not changed.
func TestDamagedLogsWaitForALeader(t *testing.T) {
	t.Parallel()
	hosts := []*host{newHost(t, "58.1", 1), newHost(t, "58.1", 2), newHost(t, "58.1", 3)}
	hosts[0].init(quick())
	hosts[1].join(hosts[0], asManager)
	hosts[2].join(hosts[0], asManager)
	all := map[string]string{"host1": "manager ready reachable", "host2": "manager ready reachable", "host3": "manager ready reachable"}
	expectNodes(t, hosts[0], all)
	for _, h := range hosts {
		h.kill()
	}
	keys := filepath.Join(hosts[1].dir, fileKeys)
	backup, err := os.ReadFile(keys)
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range hosts[1:] {
		h.spoil("!raft-keys.json*")
	}
	for _, h := range hosts {
		h.start()
	}
	for _, h := range hosts[1:] {
		eventually(t, "the manager reports the damage", func() (bool, any) {
			info := h.Info(t.Context())
			return strings.Contains(info.Error, "when the other managers have a leader") && !strings.Contains(info.Error, "--force"), info
		})
		if _, err := os.Stat(filepath.Join(h.dir, dirRaft+".torn")); err == nil {
			t.Error("the damaged log was moved aside although no leader can replace it")
		}
	}

	hosts[1].stop()
	if err := os.WriteFile(keys, backup, 0o600); err != nil {
		t.Fatal(err)
	}
	hosts[1].start()
	expectNodes(t, hosts[0], all)
	expectNodes(t, hosts[2], all)
}

// TestOnlyManagerReportsDamage: the daemon keeps running and shows the damage and a way out, which
// works.
func TestOnlyManagerReportsDamage(t *testing.T) {
	t.Parallel()
	for i, damage := range [][]string{
		{"raft/wal/*.wal"}, {"!raft"}, {"!raft/wal/*.wal"}, {"!raft-keys.json*"}, {"state.json*"}, {"certificates/*"}, {"!certificates"},
	} {
		t.Run(strings.Join(damage, " "), func(t *testing.T) {
			t.Parallel()
			h := newHost(t, "59."+string(rune('1'+i)), 1)
			h.init(quick())
			h.stop()
			h.spoil(damage...)
			h.start()
			eventually(t, "the manager reports the damage", func() (bool, any) {
				info := h.Info(t.Context())
				return info.LocalNodeState == api.LocalNodeStateError && strings.Contains(info.Error, "docker swarm leave --force"), info
			})
			if _, err := h.Control(); err == nil || !strings.Contains(err.Error(), "to a safe place") {
				t.Errorf("a swarm command: %v", err)
			}
			if err := h.Leave(t.Context(), false); err == nil {
				t.Error("Leave without --force succeeded")
			}
			if err := h.Leave(t.Context(), true); err != nil {
				t.Fatal(err)
			}
			inNoSwarm(t, h)
			filepath.WalkDir(h.dir, func(path string, d fs.DirEntry, err error) error {
				if err == nil && !d.IsDir() {
					t.Errorf("%s is left", path)
				}
				return nil
			})
			h.init(quick())
		})
	}
}

// TestNewClusterFromTruncatedLog: the only manager's log has lost its end.
func TestNewClusterFromTruncatedLog(t *testing.T) {
	t.Parallel()
	h := newHost(t, "59.100", 1)
	id := h.init(quick())
	token := h.token(worker)
	all := map[string]string{"host1": "manager ready reachable"}
	expectNodes(t, h, all) // so that there is an entry after the first
	h.stop()
	h.cutLog(func(end int) int { return end - 100 })
	h.start()
	got, err := h.takeOver()
	if err != nil || got != id {
		t.Fatalf("%s, %v; want %s", got, err, id)
	}
	if h.token(worker) != token {
		t.Error("the join token changed, want the same swarm")
	}
	expectNodes(t, h, all)
}

// TestNoNewClusterFromEmptyLog covers a log that has lost even the swarm's first entry.
func TestNoNewClusterFromEmptyLog(t *testing.T) {
	t.Parallel()
	h := newHost(t, "59.101", 1)
	h.init(quick())
	h.stop()
	h.cutLog(func(int) int { return 700 }) // the first entry is longer
	h.start()
	if _, err := h.takeOver(); err == nil || !strings.Contains(err.Error(), "docker swarm leave --force") {
		t.Errorf("got %v", err)
	}
	if info := h.Info(t.Context()); info.LocalNodeState != api.LocalNodeStateError || !strings.Contains(info.Error, "docker swarm leave --force") {
		t.Errorf("got %+v", info)
	}
	if err := h.Leave(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	inNoSwarm(t, h)
	h.init(quick())
}

// cutLog truncates the log's only file. cut returns the new length for the old one.
func (h *host) cutLog(cut func(end int) int) {
	h.t.Helper()
	wal, err := filepath.Glob(filepath.Join(h.dir, dirRaft, "wal", "*.wal"))
	if err != nil || len(wal) != 1 {
		h.t.Fatal(wal, err)
	}
	b, err := os.ReadFile(wal[0])
	if err != nil {
		h.t.Fatal(err)
	}
	if err := os.Truncate(wal[0], int64(cut(len(bytes.TrimRight(b, "\x00"))))); err != nil {
		h.t.Fatal(err)
	}
}

// takeOver makes a manager whose log has lost its end the only manager.
func (h *host) takeOver() (string, error) {
	h.t.Helper()
	eventually(h.t, "the manager reports the problem", func() (bool, any) {
		info := h.Info(h.t.Context())
		return strings.Contains(info.Error, "--force-new-cluster"), info
	})
	return h.Init(h.t.Context(), api.InitRequest{ListenAddr: h.ip + ":2377", AdvertiseAddr: h.ip, ForceNewCluster: true})
}
