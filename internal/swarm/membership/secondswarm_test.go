package membership

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func createSecret(name string) func(store.View) store.Change {
	return func(store.View) store.Change {
		return store.Secrets.Create(&cluster.Secret{ID: name, Spec: &api.SecretSpec{Annotations: api.Annotations{Name: name}, Data: []byte("x")}})
	}
}

// splitSwarm returns a manager that forced a new cluster, and the two others, which have elected a leader without it.
// Each swarm has a secret of its own, "new" or "old".
func splitSwarm(t *testing.T, network string) (forced *host, old []*host) {
	t.Helper()
	m1, m2, m3 := threeManagers(t, network)
	before, _, _ := m2.cur.Load().snapshot()
	m1.kill()
	m3.kill()
	if _, err := m2.Init(t.Context(), api.InitRequest{ListenAddr: m2.ip + ":2377", AdvertiseAddr: m2.ip, ForceNewCluster: true}); err != nil {
		t.Fatal(err)
	}
	write(t, []*host{m2}, createSecret("new"))
	// The last message of its session is from before the first entry, as on a busy host.
	eventually(t, "it has a session with itself", func() (bool, any) {
		_, session, _ := m2.cur.Load().snapshot()
		return session.Leader == m2.NodeID() && len(session.Managers) == 1, session
	})
	_, early, _ := m2.cur.Load().snapshot()
	early.Managers = before.Managers
	m2.cur.Load().handleInfo(early)
	m2.stop() // a manager that finds it before it finds a leader of its own becomes a worker
	old = []*host{m1, m3}
	for _, h := range old {
		h.start()
	}
	write(t, old, createSecret("old"))
	for _, h := range old {
		eventually(t, h.name+" has a session", func() (bool, any) {
			_, session, err := h.cur.Load().snapshot()
			return session.Leader != "" && err == nil, err
		})
	}
	m2.start()
	return m2, old
}

// TestBothSwarmsWarnAfterAForcedNewCluster also checks that the old leader does not overwrite the log of the new
// swarm, whose manager restarts with a snapshot in which the others are managers.
func TestBothSwarmsWarnAfterAForcedNewCluster(t *testing.T) {
	t.Parallel()
	forced, old := splitSwarm(t, "93.0")
	eventually(t, "the new swarm keeps its state", func() (bool, any) {
		if !forced.leads() {
			return false, forced.Info(t.Context()).RemoteManagers
		}
		v := forced.view()
		return store.Secrets.Get(v, "new") != nil && store.Secrets.Get(v, "old") == nil, store.Secrets.List(v)
	})
	expectConditions(t, []*host{forced}, "former-manager", old[0].ip+":2377", old[1].ip+":2377")
	expectConditions(t, old, "swarm-replaced", forced.ip+":2377")
	if store.Secrets.Get(leaderOf(t, old...).view(), "old") == nil {
		t.Error("the old swarm has lost its state")
	}

	// One old manager is switched off. The other one has no majority, finds the new swarm, and can be promoted in it.
	old[0].kill()
	expectNodes(t, forced, map[string]string{"host1": "worker down", "host2": "manager ready reachable", "host3": "worker ready"})
	expectConditions(t, []*host{forced}, "former-manager")
	expectConditions(t, old[1:], "swarm-replaced")
	eventually(t, "its log is kept", func() (bool, any) { return len(old[1].conditions("kept-log")) == 1, nil })
	if err := os.RemoveAll(old[1].conditions("kept-log")[0]); err != nil {
		t.Fatal(err)
	}
	expectConditions(t, old[1:], "kept-log")
	setRole(t, []*host{forced}, old[1].NodeID(), asManager)
	expectNodes(t, forced, map[string]string{"host1": "worker down", "host2": "manager ready reachable", "host3": "manager ready reachable"})
}

// TestBothSwarmsWarnAfterARestore restores at an address that the old swarm does not know.
func TestBothSwarmsWarnAfterARestore(t *testing.T) {
	t.Parallel()
	old, restored := newHost(t, "94.0", 1), newHost(t, "74.0", 2)
	old.init(quick())
	var backup bytes.Buffer
	if err := old.Backup(t.Context(), &backup); err != nil {
		t.Fatal(err)
	}
	old.kill()
	restored.stop()
	old.tick, restored.tick = 250*time.Millisecond, 250*time.Millisecond // the warning lasts for replacedTicks
	restored.start()
	if _, err := restored.Restore(t.Context(), &backup, api.InitRequest{ListenAddr: restored.ip + ":2377", AdvertiseAddr: restored.ip}); err != nil {
		t.Fatal(err)
	}
	old.start()
	expectConditions(t, []*host{restored}, "former-manager", old.ip+":2377")
	expectConditions(t, []*host{old}, "swarm-replaced", restored.ip+":2377")

	// The operator keeps the old swarm.
	if err := restored.Leave(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	expectConditions(t, []*host{restored}, "former-manager")
	expectConditions(t, []*host{old}, "swarm-replaced")
}

// TestAReplacedManagerKeepsItsLog lets a manager return whose state is newer than the backup. It becomes a worker of
// the restored swarm, and the operator then goes back to its state.
func TestAReplacedManagerKeepsItsLog(t *testing.T) {
	t.Parallel()
	m1, m2 := newHost(t, "95.0", 1), newHost(t, "95.0", 2)
	m1.init(quick())
	m2.join(m1, asManager)
	var backup bytes.Buffer
	if err := m1.Backup(t.Context(), &backup); err != nil {
		t.Fatal(err)
	}
	write(t, []*host{m1, m2}, createSecret("newer"))
	eventually(t, "both managers have the write", func() (bool, any) { return store.Secrets.Get(m2.view(), "newer") != nil, nil })
	m1.kill()
	m2.kill()
	restored, at := newHost(t, "95.0", 1), api.InitRequest{ListenAddr: m1.ip + ":2377", AdvertiseAddr: m1.ip}
	if _, err := restored.Restore(t.Context(), &backup, at); err != nil {
		t.Fatal(err)
	}
	m2.start()
	eventually(t, "it is a worker and names its old state", func() (bool, any) {
		_, err := os.Stat(filepath.Join(m2.dir, dirRaft))
		_, role := m2.Control()
		return os.IsNotExist(err) && role == errWorker && len(m2.conditions("kept-log")) == 1, m2.health.Warnings()
	})
	kept := m2.conditions("kept-log")[0]
	eventually(t, "a later demotion would keep nothing", func() (bool, any) {
		n := restored.view().Node(m2.NodeID())
		return !n.Replaced, n
	})

	restored.kill()
	m2.stop()
	m2.dir = kept
	m2.start()
	if _, err := m2.Init(t.Context(), api.InitRequest{ListenAddr: m2.ip + ":2377", AdvertiseAddr: m2.ip, ForceNewCluster: true}); err != nil {
		t.Fatal(err)
	}
	if store.Secrets.Get(m2.view(), "newer") == nil {
		t.Error("the write after the backup is lost")
	}
}
