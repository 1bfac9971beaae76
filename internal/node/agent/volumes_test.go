package agent_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// volumes are agent.Volumes that mount nothing.
type volumes struct {
	mu  sync.Mutex
	at  map[string]string // the mounted volume, by task
	err error             // returned by each call
}

func (v *volumes) Mount(_ context.Context, w *nodeapi.WantedVolume, task string, readOnly bool) (string, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.err == nil {
		v.at[task] = w.ID
	}
	if readOnly {
		return "/ro/" + task, v.err
	}
	return "/rw/" + task, v.err
}

func (v *volumes) Unmount(_ context.Context, task string) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.err == nil {
		delete(v.at, task)
	}
	return v.err
}

func (v *volumes) fail(err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.err = err
}

func (v *volumes) has(t *testing.T, want map[string]string) {
	t.Helper()
	v.mu.Lock()
	defer v.mu.Unlock()
	if d := cmp.Diff(want, v.at); d != "" {
		t.Error(d)
	}
}

func withVolume(readOnly bool) func(*nodeapi.WantedTask) {
	return func(w *nodeapi.WantedTask) {
		w.Volumes = []string{"v1"}
		w.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeCluster, Source: "data", Target: "/d", ReadOnly: readOnly}}
	}
}

func wanted(block bool) nodeapi.Item {
	v := &nodeapi.WantedVolume{ID: "v1", Name: "data", Access: volume.AccessMode{MountVolume: &volume.TypeMount{}}}
	if block {
		v.Access = volume.AccessMode{BlockVolume: &volume.TypeBlock{}}
	}
	return nodeapi.Item{Kind: nodeapi.ItemVolume, ID: "v1", Volume: v}
}

// waits checks a task that has ended but still has its volumes mounted.
func (n *node) waits(id string, state, ended cluster.State, why string) {
	n.t.Helper()
	st := n.a.Statuses()[id]
	if st.State != state || st.Ended != ended || st.Serving || st.Message != "it waits to give back its volumes: "+why {
		n.t.Errorf("%s: %+v", id, st)
	}
}

// TestVolumesOfATask: a task waits until its volume is available on the node. After its end, it keeps the
// volume and reports that for as long as the plugin is unavailable.
func TestVolumesOfATask(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, task("t1", cluster.StateRunning, withVolume(true)), task("other", cluster.StateRunning))
		n.is("t1", cluster.StatePreparing, false, "the volume data is not ready for this node yet")
		n.is("other", cluster.StateRunning, true, "")
		n.volumes.fail(errs.Unavailablef("no answer"))
		n.assign(false, wanted(false))
		n.after(time.Minute)
		n.is("t1", cluster.StatePreparing, false, "volume data: no answer")
		n.volumes.fail(nil)
		n.after(2 * time.Second)
		n.is("t1", cluster.StateRunning, true, "")
		_, req, _ := n.rt.Container("web.1.t1")
		if d := cmp.Diff([]mount.Mount{{Type: mount.TypeBind, Source: "/ro/t1", Target: "/d", ReadOnly: true}}, req.Request.HostConfig.Mounts); d != "" {
			t.Error(d)
		}

		n.volumes.fail(errs.Unavailablef("no answer"))
		n.rt.Exit("web.1.t1", 3)
		n.after(time.Minute)
		n.waits("t1", cluster.StateRunning, cluster.StateFailed, "no answer")
		at := n.a.Statuses()["t1"].At
		n.stop() // the pending unmount survives a restart
		n.boot()
		n.after(time.Second)
		n.assign(false, task("t1", cluster.StateShutdown, withVolume(true))) // the managers have replaced it
		n.waits("t1", cluster.StateRunning, cluster.StateFailed, "no answer")
		n.volumes.has(t, map[string]string{"t1": "v1"})
		n.volumes.fail(nil)
		n.after(2 * time.Second)
		n.is("t1", cluster.StateFailed, false, "task: non-zero exit (3)")
		if got := n.a.Statuses()["t1"].At; !got.Equal(at) {
			t.Errorf("the task's end time changed from %v to %v", at, got)
		}
		n.volumes.has(t, map[string]string{})
	})
}

// TestVolumesThatFail: a permanent error of a plugin fails the task. A task that is stopped or unassigned
// unmounts its volumes.
func TestVolumesThatFail(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, wanted(true), task("t1", cluster.StateRunning, withVolume(false)), task("t2", cluster.StateRunning, withVolume(false)))
		n.volumes.has(t, map[string]string{"t1": "v1", "t2": "v1"})
		_, req, _ := n.rt.Container("web.1.t1")
		if d := cmp.Diff([]container.DeviceMapping{{PathOnHost: "/rw/t1", PathInContainer: "/d", CgroupPermissions: "rwm"}}, req.Request.HostConfig.Devices); d != "" {
			t.Error(d)
		}
		n.assign(false, task("t1", cluster.StateShutdown, withVolume(false)), nodeapi.Item{Kind: nodeapi.ItemTask, ID: "t2"})
		n.is("t1", cluster.StateShutdown, false, "")
		n.volumes.has(t, map[string]string{})

		n.volumes.fail(errs.Invalidf("no such file system"))
		n.assign(false, task("t3", cluster.StateRunning, withVolume(false)))
		n.after(time.Second)
		n.waits("t3", cluster.StatePreparing, cluster.StateRejected, "no such file system")
		n.assign(false, nodeapi.Item{Kind: nodeapi.ItemTask, ID: "t3"})
		n.after(time.Minute)
		n.waits("t3", cluster.StatePreparing, cluster.StateRejected, "no such file system") // it is not forgotten before the unmount
		n.volumes.fail(nil)
		n.after(2 * time.Second)
		if st, is := n.a.Statuses()["t3"]; is {
			t.Errorf("t3 still has a status: %+v", st)
		}
	})
}
