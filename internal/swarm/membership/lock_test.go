package membership

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/manager/control"
)

// autolock turns autolock on or off, or rotates the key, and returns the key.
func (h *host) autolock(on, another bool) string {
	h.t.Helper()
	var key string
	eventually(h.t, "autolock is changed", func() (bool, any) {
		c, err := h.Control()
		if err != nil {
			return false, err
		}
		sw, err := c.Swarm.Get(h.t.Context())
		if err != nil {
			return false, err
		}
		sw.Spec.EncryptionConfig.AutoLockManagers = on
		if err := c.Swarm.Update(h.t.Context(), sw.Version.Index, sw.Spec, control.UpdateFlags{RotateUnlockKey: another}); err != nil {
			return false, err
		}
		key, err = c.Swarm.UnlockKey(h.t.Context())
		return err == nil, err
	})
	return key
}

// locks waits until all files of h are locked with key, or unlocked if key is "".
func (h *host) locks(key string) {
	h.t.Helper()
	eventually(h.t, h.name+" has its files locked", func() (bool, any) {
		mgr, err := h.manager()
		if err != nil {
			return false, err
		}
		by, _ := mgr.keys.Lock()
		b, err := os.ReadFile(filepath.Join(h.dir, fileKeys))
		done := bytes.Count(b, []byte(`"id":`)) == 1
		node := mgr.m.id.Lock()
		return by.String() == key && node.String() == key && done && err == nil,
			fmt.Sprintf("log %q, node %q, want %q; old keys gone: %v, %v", by, node, key, done, err)
	})
}

// readable returns the files of h that contain an unencrypted key.
func (h *host) readable() (out []string) {
	err := filepath.WalkDir(h.dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		if bytes.Contains(b, []byte("BEGIN PRIVATE KEY")) || bytes.Contains(b, []byte(`"wrapped":false`)) {
			out = append(out, filepath.Base(path))
		}
		if errors.Is(err, fs.ErrNotExist) { // it has got its name since
			return nil
		}
		return err
	})
	if err != nil {
		h.t.Fatal(err)
	}
	return out
}

func (h *host) state() api.LocalNodeState { return h.Info(h.t.Context()).LocalNodeState }

func (h *host) restartLocked() {
	h.t.Helper()
	h.stop()
	h.start()
	eventually(h.t, h.name+" is locked", func() (bool, any) { return h.state() == api.LocalNodeStateLocked, h.state() })
}

// TestLockedManager checks that a swarm with autolock from the start has no readable key on disk, and that
// after a restart its manager needs the key before anything else.
func TestLockedManager(t *testing.T) {
	t.Parallel()
	h := newHost(t, "81.0", 1)
	if _, err := h.Init(t.Context(), api.InitRequest{ListenAddr: h.ip + ":2377", AdvertiseAddr: h.ip, Spec: quick(), AutoLockManagers: true}); err != nil {
		t.Fatal(err)
	}
	if got := h.readable(); len(got) > 0 {
		t.Errorf("readable keys in %v", got)
	}
	c, err := h.Control()
	if err != nil {
		t.Fatal(err)
	}
	key, err := c.Swarm.UnlockKey(t.Context())
	if err != nil || !strings.HasPrefix(key, "SWMKEY-1-") {
		t.Fatalf("key %q, %v", key, err)
	}
	if err := h.Unlock(t.Context(), key); !errdefs.IsConflict(err) {
		t.Errorf("unlocked while it is not locked: %v", err)
	}
	id := h.NodeID()
	h.restartLocked()
	if _, err := h.Control(); err != errLocked {
		t.Errorf("control: %v", err)
	}
	if h.NodeID() != id {
		t.Error("a locked node lost its node ID")
	}
	if err := h.Leave(t.Context(), false); err != errLeaveLocked {
		t.Errorf("leave: %v", err)
	}
	if _, err := h.Init(t.Context(), api.InitRequest{ListenAddr: h.ip + ":2377", AdvertiseAddr: h.ip}); err != errAlready {
		t.Errorf("init: %v", err)
	}
	if err := h.Unlock(t.Context(), "SWMKEY-1-bogus"); err == nil || err.Error() != "invalid key string" {
		t.Errorf("bogus key: %v", err)
	}
	other := "SWMKEY-1-" + strings.Repeat("A", 43)
	if err := h.Unlock(t.Context(), other); err != errWrongKey {
		t.Errorf("wrong key: %v", err)
	}
	if err := h.Unlock(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	expectNodes(t, h, map[string]string{"host1": "manager ready reachable"})

	if got := h.autolock(false, false); got != "" {
		t.Errorf("key %q without autolock", got)
	}
	h.locks("")
	h.stop()
	h.start()
	expectNodes(t, h, map[string]string{"host1": "manager ready reachable"})

	key = h.autolock(true, false)
	h.locks(key)
	if got := h.readable(); len(got) > 0 {
		t.Errorf("readable keys in %v", got)
	}
	h.restartLocked()
	if err := h.Leave(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	if h.state() != api.LocalNodeStateInactive {
		t.Errorf("after leaving: %s", h.state())
	}
	h.init(quick())
}

// TestUnlockKeyRotatedWhileAway: a manager that was away when the key changed opens
// with the old one, and learns the new one from the others.
func TestUnlockKeyRotatedWhileAway(t *testing.T) {
	t.Parallel()
	hosts := []*host{newHost(t, "81.1", 1), newHost(t, "61.1", 2), newHost(t, "61.1", 3)}
	hosts[0].init(quick())
	hosts[1].join(hosts[0], asManager)
	hosts[2].join(hosts[0], asManager)
	all := map[string]string{"host1": "manager ready reachable", "host2": "manager ready reachable", "host3": "manager ready reachable"}
	expectNodes(t, hosts[0], all)
	old := hosts[1].autolock(true, false) // through a follower
	for _, h := range hosts {
		h.locks(old)
	}
	hosts[2].kill()
	key := hosts[0].autolock(true, true)
	if key == old {
		t.Fatal("the unlock key did not change")
	}
	hosts[0].locks(key)
	hosts[1].locks(key)
	hosts[2].start()
	eventually(t, "it is locked", func() (bool, any) { return hosts[2].state() == api.LocalNodeStateLocked, hosts[2].state() })
	if err := hosts[2].Unlock(t.Context(), key); err != errWrongKey {
		t.Errorf("Unlock with a key rotated in while the node was away: %v, want errWrongKey", err)
	}
	if err := hosts[2].Unlock(t.Context(), old); err != nil {
		t.Fatal(err)
	}
	hosts[2].locks(key)
	expectNodes(t, hosts[2], all)
	hosts[2].restartLocked()
	if err := hosts[2].Unlock(t.Context(), old); err != errWrongKey {
		t.Errorf("Unlock with the old key: %v, want errWrongKey", err)
	}
	if err := hosts[2].Unlock(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	expectNodes(t, hosts[2], all)

	// All at once: two of three are enough.
	for _, h := range hosts {
		h.kill()
	}
	for _, h := range hosts {
		h.start()
	}
	for _, h := range hosts[1:] {
		eventually(t, "it opens", func() (bool, any) {
			err := h.Unlock(t.Context(), key)
			return err == nil || errdefs.IsConflict(err), err
		})
	}
	expectNodes(t, hosts[1], map[string]string{"host1": "manager down unreachable", "host2": "manager ready reachable", "host3": "manager ready reachable"})
}

// TestLockFollowsRoles: a worker's files are never locked, a manager's always.
func TestLockFollowsRoles(t *testing.T) {
	t.Parallel()
	hosts := []*host{newHost(t, "81.2", 1), newHost(t, "61.2", 2)}
	hosts[0].init(quick())
	key := hosts[0].autolock(true, false)
	hosts[1].join(hosts[0], api.NodeRoleWorker)
	expectNodes(t, hosts[0], map[string]string{"host1": "manager ready reachable", "host2": "worker ready"})
	worker := hosts[1].NodeID()
	hosts[1].stop()
	hosts[1].start()
	expectNodes(t, hosts[0], map[string]string{"host1": "manager ready reachable", "host2": "worker ready"})
	setRole(t, hosts[:1], worker, asManager)
	hosts[1].locks(key)
	if got := hosts[1].readable(); len(got) > 0 {
		t.Errorf("readable keys in %v", got)
	}
	setRole(t, hosts, worker, api.NodeRoleWorker)
	expectNodes(t, hosts[0], map[string]string{"host1": "manager ready reachable", "host2": "worker ready"})
	eventually(t, "it is a worker", func() (bool, any) {
		_, err := hosts[1].Control()
		return err == errWorker, err
	})
	hosts[1].stop()
	hosts[1].start()
	eventually(t, "the worker is not locked", func() (bool, any) { return hosts[1].state() == api.LocalNodeStateActive, hosts[1].state() })
}
