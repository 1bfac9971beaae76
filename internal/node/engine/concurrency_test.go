//go:build root

package engine

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/node/engine/storage"
	storedvolume "github.com/skep-dev/skep/internal/node/volume"
)

// runIgnoringSignals starts a container that only KILL ends.
func (r *rig) runIgnoringSignals() string {
	return r.run([]string{"sh", "-c", "trap '' TERM; while :; do sleep 1; done"}, nil)
}

// TestOperationsFinishAfterClientDisconnects covers a stop, restart or removal that has begun.
func TestOperationsFinishAfterClientDisconnects(t *testing.T) {
	r := newRig(t)
	second := 1
	for name, c := range map[string]struct {
		do   func(ctx context.Context, id string) error
		done func(id string, pid int) bool
	}{
		"stop": {
			func(ctx context.Context, id string) error { return r.Stop(ctx, id, StopOptions{Timeout: &second}) },
			func(id string, _ int) bool { return r.inspect(id).State.Status == container.StateExited },
		},
		"restart": {
			func(ctx context.Context, id string) error { return r.Restart(ctx, id, StopOptions{Timeout: &second}) },
			func(id string, pid int) bool {
				st := r.inspect(id).State
				return st.Running && st.Pid != 0 && st.Pid != pid
			},
		},
		"rm": {
			func(ctx context.Context, id string) error { return r.Remove(ctx, id, RemoveOptions{Force: true}) },
			func(id string, _ int) bool { _, err := r.find(id); return err != nil },
		},
	} {
		id := r.runIgnoringSignals()
		pid := r.inspect(id).State.Pid
		ctx, leave := context.WithCancel(t.Context())
		result := make(chan error, 1)
		go func() { result <- c.do(ctx, id) }()
		eventually(t, name+" has begun", func() bool {
			have, err := r.find(id)
			return err != nil || have.View().State.UserStop
		})
		leave()
		if err := <-result; err != nil && !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", name, err)
		}
		eventually(t, name+" comes to its end", func() bool { return c.done(id, pid) })
	}
}

// recordingVolumes is a volume store that records the holders of mounts in order.
type recordingVolumes struct {
	storage.Volumes
	mu     sync.Mutex
	mounts []string
}

func (n *recordingVolumes) Mount(ctx context.Context, name, holder string) (string, error) {
	n.mu.Lock()
	n.mounts = append(n.mounts, holder)
	n.mu.Unlock()
	return n.Volumes.Mount(ctx, name, holder)
}

// TestStartOrderAtBoot checks that with one start slot, containers start one after the other, the oldest
// first.
func TestStartOrderAtBoot(t *testing.T) {
	r := newRig(t)
	plainVolume(t, r, "any")
	var ids []string
	for range 6 {
		id := r.run([]string{"sleep", "1000"}, func(q *CreateRequest) {
			withVolume("any")(q)
			q.Request.HostConfig.RestartPolicy.Name = container.RestartPolicyAlways
		})
		r.must(r.Kill(t.Context(), id, ""))
		ids = append(ids, id)
	}
	seen := &recordingVolumes{Volumes: r.cfg.Volumes}
	r.cfg.Volumes, r.cfg.Starts = seen, make(chan struct{}, 1)
	r.reopen(nil)
	for _, id := range ids {
		eventually(t, "it runs", func() bool { return r.inspect(id).State.Status == container.StateRunning })
	}
	seen.mu.Lock()
	defer seen.mu.Unlock()
	if !slices.Equal(seen.mounts, ids) {
		t.Errorf("started in the order %v, made in the order %v", seen.mounts, ids)
	}
}

// pruningVolumes is a volume store that is pruned whenever a volume is about to be filled.
type pruningVolumes struct{ *storedvolume.Store }

func (p pruningVolumes) Mount(ctx context.Context, name, holder string) (string, error) {
	if _, err := p.Prune(ctx, map[string]map[string]bool{"all": {"true": true}}, nil); err != nil {
		return "", err
	}
	return p.Store.Mount(ctx, name, holder)
}

// TestPruneDuringCreate checks that the volumes of a container count as in use while it is being created, and
// that afterwards only the container holds them.
func TestPruneDuringCreate(t *testing.T) {
	r := newRig(t)
	vols := pruningVolumes{r.cfg.Volumes.(*storedvolume.Store)}
	r.deps.storage.Volumes = vols
	id := r.create(nil, func(q *CreateRequest) {
		q.Request.Config.Volumes = map[string]struct{}{"/a": {}, "/b": {}}
		q.Request.HostConfig.Binds = []string{"named:/c"}
	})
	for _, m := range r.inspect(id).Mounts {
		if _, err := vols.Inspect(t.Context(), m.Name); err != nil {
			t.Error(err)
		}
	}
	r.must(r.Remove(t.Context(), id, RemoveOptions{Volumes: true}))
	if report, err := vols.Prune(t.Context(), map[string]map[string]bool{"all": {"true": true}}, nil); err != nil || !slices.Equal(report.VolumesDeleted, []string{"named"}) {
		t.Errorf("prune after the container was removed: %v, %v; want the named volume deleted", report.VolumesDeleted, err)
	}
}

func TestAnExecWaitsForTheFreezeOfABackup(t *testing.T) {
	r := newRig(t)
	id := r.run([]string{"sleep", "1000"}, func(q *CreateRequest) { q.Request.HostConfig.Binds = []string{"named:/data"} })
	exec, err := r.ExecCreate(t.Context(), id, container.ExecCreateRequest{Cmd: []string{"true"}})
	r.must(err)
	result := make(chan error, 1)
	_, err = r.Freeze(t.Context(), []string{"named"}, time.Second, func(context.Context) error {
		result <- r.ExecStart(t.Context(), exec, false, nil, Streams{}, nil) // the limit ends the freeze
		return nil
	})
	if len(result) == 0 {
		t.Fatal(err)
	}
	r.must(<-result)
}
