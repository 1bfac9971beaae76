package membership

import (
	"bytes"
	"io"
	"strings"
	"testing"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestRestoredElsewhere loses all managers with their disks. Another host with the address of one of them
// restores the swarm from a backup, and the worker reconnects with its old certificate and task.
func TestRestoredElsewhere(t *testing.T) {
	t.Parallel()
	m1, m2, w := newHost(t, "63.0", 1), newHost(t, "63.0", 2), newHost(t, "63.0", 3)
	m1.init(quick())
	m2.join(m1, asManager)
	w.join(m1, worker)
	both := []*host{m1, m2}
	write(t, both, func(v store.View) store.Change {
		n := *v.Node(m2.NodeID())
		spec := *n.Spec
		spec.Labels = map[string]string{"disk": "fast"}
		n.Spec = &spec
		return store.Nodes.Update(&n)
	})
	secret := &cluster.Secret{ID: ident.New(), Spec: &api.SecretSpec{Annotations: api.Annotations{Name: "key"}, Data: []byte("x")}}
	write(t, both, func(store.View) store.Change { return store.Secrets.Create(secret) })
	svc := &cluster.Service{ID: ident.New(), Spec: &api.ServiceSpec{
		Annotations: api.Annotations{Name: "web"}, Mode: api.ServiceMode{Global: &api.GlobalService{}},
		TaskTemplate: api.TaskSpec{ContainerSpec: &api.ContainerSpec{Image: "busybox:1"}, Placement: &api.Placement{Constraints: []string{"node.role==worker"}}},
	}}
	write(t, both, func(store.View) store.Change { return store.Services.Create(svc) })
	eventually(t, "the worker's task", func() (bool, any) { return w.running() == 1, nil })
	before := w.taskIDs()
	eventually(t, "the leader knows that the task runs", func() (bool, any) {
		task := leaderOf(t, both...).view().Task(before[0])
		return task != nil && task.Status.State == cluster.StateRunning, task
	})

	var backup bytes.Buffer
	if err := m2.Backup(t.Context(), &backup); err != nil {
		t.Fatal(err)
	}
	if err := w.Backup(t.Context(), io.Discard); err != errWorker {
		t.Errorf("a worker makes a backup: %v", err)
	}
	again := api.InitRequest{ListenAddr: m1.ip + ":2377", AdvertiseAddr: m1.ip}
	if _, err := m1.Restore(t.Context(), bytes.NewReader(backup.Bytes()), again); err != errAlready {
		t.Errorf("over a swarm that runs: %v", err)
	}
	lost := m2.NodeID()
	m1.kill()
	m2.kill()

	n := newHost(t, "63.0", 1)
	n.name = "new"
	n.badBackups(backup.Bytes(), again)
	if _, err := n.Restore(t.Context(), bytes.NewReader(backup.Bytes()), again); err != nil {
		t.Fatal(err)
	}
	for _, when := range []string{"restored", "restarted"} {
		if when == "restarted" {
			n.stop()
			n.start()
		}
		expectNodes(t, n, map[string]string{"new": "manager ready reachable", "host1": "worker down", "host3": "worker ready"})
		v := n.view()
		if got := v.Node(n.NodeID()).Spec.Labels["disk"]; got != "fast" {
			t.Errorf("%s: the restored manager has the label %q, want fast", when, got)
		}
		if _, refused := v.Cluster().RemovedNodes[lost]; !refused {
			t.Errorf("%s: the replaced manager is not among the removed nodes", when)
		}
		if s := store.Secrets.Get(v, secret.ID); s == nil || string(s.Spec.Data) != "x" {
			t.Errorf("%s: the secret: %v", when, s)
		}
		if after := w.taskIDs(); strings.Join(after, " ") != strings.Join(before, " ") {
			t.Errorf("%s: the worker runs %v, before %v", when, after, before)
		}
	}
	joins := newHost(t, "63.0", 4)
	joins.join(n, asManager)
}

// badBackups checks that invalid backups are refused and leave the host outside of a swarm.
func (h *host) badBackups(good []byte, req api.InitRequest) {
	h.t.Helper()
	for name, c := range map[string]struct {
		b    []byte
		says string
	}{
		"nothing":      {nil, "it is not a backup of a swarm"},
		"another file": {[]byte(strings.Repeat("no backup ", 100)), "it is not a backup of a swarm"},
		"cut off":      {good[:len(good)-1], "it is cut off"},
		"half":         {good[:len(good)/2], "it is cut off"},
		"no end":       {good[:len(backupMagic)+1], "it is cut off"},
		"long note":    {append([]byte(backupMagic), 0xff, 0xff, 0xff, 0x7f), "its beginning is damaged"},
	} {
		_, err := h.Restore(h.t.Context(), bytes.NewReader(c.b), req)
		if err == nil || !strings.Contains(err.Error(), c.says) {
			h.t.Errorf("%s: %v, want %q", name, err, c.says)
		}
		if s := h.Info(h.t.Context()).LocalNodeState; s != api.LocalNodeStateInactive {
			h.t.Fatalf("%s: this host is %s", name, s)
		}
	}
}

// taskIDs returns the ids of the tasks that run on the host.
func (h *host) taskIDs() (ids []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, st := range h.tasks {
		if st.State == cluster.StateRunning {
			ids = append(ids, id)
		}
	}
	return ids
}

// FuzzReadBackup exists because backups may come from untrusted sources. An accepted backup must be
// usable.
func FuzzReadBackup(f *testing.F) {
	st := store.New()
	put := store.PutCluster(&cluster.Cluster{ID: "c", Spec: &api.Spec{}})
	if err := st.Apply(1, store.Entry{Changes: []store.Change{put}}); err != nil {
		f.Fatal(err)
	}
	var b bytes.Buffer
	b.WriteString(backupMagic + "\x02{}")
	if err := st.Snapshot(&b); err != nil {
		f.Fatal(err)
	}
	f.Add(b.Bytes())
	f.Add(b.Bytes()[:b.Len()-3])
	f.Fuzz(func(t *testing.T, b []byte) {
		st, _, err := readBackup(bytes.NewReader(b))
		if err == nil && st.View().Cluster().Spec == nil {
			t.Error("a swarm without a spec")
		}
	})
}

// TestRestoredBesideALostMajority leaves one of two managers, which has no quorum. When the backup is
// restored at the other's address, it becomes a worker of that swarm.
func TestRestoredBesideALostMajority(t *testing.T) {
	t.Parallel()
	m1, m2 := newHost(t, "64.0", 1), newHost(t, "64.0", 2)
	m1.init(quick())
	m2.join(m1, asManager)
	expectNodes(t, m1, map[string]string{"host1": "manager ready reachable", "host2": "manager ready reachable"})
	var backup bytes.Buffer
	if err := m1.Backup(t.Context(), &backup); err != nil {
		t.Fatal(err)
	}
	m1.kill()
	n := newHost(t, "64.0", 1)
	n.name = "new"
	if _, err := n.Restore(t.Context(), &backup, api.InitRequest{ListenAddr: n.ip + ":2377", AdvertiseAddr: n.ip}); err != nil {
		t.Fatal(err)
	}
	expectNodes(t, n, map[string]string{"new": "manager ready reachable", "host2": "worker ready"})
	eventually(t, "the old manager knows that it is no longer one", func() (bool, any) {
		_, err := m2.Control()
		return err == errWorker, err
	})

	// The same host again, after it has left.
	backup.Reset()
	if err := n.Backup(t.Context(), &backup); err != nil {
		t.Fatal(err)
	}
	if err := n.Leave(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Restore(t.Context(), &backup, api.InitRequest{ListenAddr: n.ip + ":2377", AdvertiseAddr: n.ip}); err != nil {
		t.Fatal(err)
	}
	expectNodes(t, n, map[string]string{"new": "manager ready reachable", "host2": "worker ready"})
}

// A swarm whose managers were locked is restored locked, with the same key.
func TestRestoredLocked(t *testing.T) {
	t.Parallel()
	m := newHost(t, "65.0", 1)
	at := api.InitRequest{ListenAddr: m.ip + ":2377", AdvertiseAddr: m.ip, Spec: quick(), AutoLockManagers: true}
	if _, err := m.Init(t.Context(), at); err != nil {
		t.Fatal(err)
	}
	c, err := m.Control()
	if err != nil {
		t.Fatal(err)
	}
	key, err := c.Swarm.UnlockKey(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var backup bytes.Buffer
	if err := m.Backup(t.Context(), &backup); err != nil {
		t.Fatal(err)
	}
	m.kill()
	n := newHost(t, "65.0", 1)
	if _, err := n.Restore(t.Context(), &backup, at); err != nil {
		t.Fatal(err)
	}
	if got := n.readable(); len(got) > 0 {
		t.Errorf("readable keys in %v", got)
	}
	n.restartLocked()
	if err := n.Unlock(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	expectNodes(t, n, map[string]string{"host1": "manager ready reachable"})
}
