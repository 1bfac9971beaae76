//go:build root

package engine

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/node/engine/bundle"
)

func kill9(t *testing.T, pid int) {
	t.Helper()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
}

func mustFind(t *testing.T, r *rig, ref string) *Container {
	t.Helper()
	c, err := r.find(ref)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestAdopt restarts the engine while containers run. No output is lost, exit codes are known, and restart
// policies are applied.
func TestAdopt(t *testing.T) {
	r := newRig(t)
	talker := r.run([]string{"sh", "-c", "i=0; while :; do i=$((i+1)); echo tick $i; sleep 0.02; done"}, nil)
	always := r.run([]string{"sh", "-c", "echo hello; sleep 1000"}, func(q *CreateRequest) {
		q.Request.HostConfig.RestartPolicy.Name = container.RestartPolicyAlways
	})
	remover := r.run([]string{"sleep", "1000"}, func(q *CreateRequest) { q.Request.HostConfig.AutoRemove = true })
	paused := r.run([]string{"sleep", "1000"}, nil)
	r.must(r.Pause(t.Context(), paused))
	ended := r.run([]string{"sh", "-c", "sleep 1.5; echo bye; exit 42"}, nil)
	pid := r.inspect(talker).State.Pid
	alwaysPid, removerPid, endedPid := r.inspect(always).State.Pid, r.inspect(remover).State.Pid, r.inspect(ended).State.Pid
	if endedPid == 0 {
		t.Fatal("the container exited too soon for this test")
	}
	r.reopen(func() {
		kill9(t, alwaysPid)
		kill9(t, removerPid)
		eventually(t, "its end", func() bool { return syscall.Kill(endedPid, 0) != nil })
	})
	if st := r.inspect(talker).State; !st.Running || st.Pid != pid {
		t.Errorf("talker: %+v, pid was %d", st, pid)
	}
	if code := r.end(ended); code != 42 {
		t.Errorf("exit code of the container that exited while the daemon was down = %d, want 42", code)
	}
	if got := r.logs(ended); got != "bye\n" {
		t.Errorf("its log: %q", got)
	}
	eventually(t, "the policy", func() bool { st := r.inspect(always).State; return st.Running && st.Pid != 0 && st.Pid != alwaysPid })
	eventually(t, "removal", func() bool { _, err := r.find(remover); return err != nil })
	if st := r.inspect(paused).State; st.Status != container.StatePaused {
		t.Errorf("paused: %+v", st)
	}
	if out, code := r.exec(talker, "echo", "exec works"); code != 0 || out != "exec works\n" {
		t.Errorf("exec after adoption: %q %d", out, code)
	}
	n := strings.Count(r.logs(talker), "\n")
	eventually(t, "more output", func() bool { return strings.Count(r.logs(talker), "\n") > n })
	lines := strings.Fields(strings.ReplaceAll(r.logs(talker), "tick ", ""))
	for i, l := range lines {
		if l != strconv.Itoa(i+1) {
			t.Fatalf("line %d is %q: output was lost", i+1, l)
		}
	}
	r.must(r.Stop(t.Context(), talker, StopOptions{Timeout: new(int)}))
}

// TestShimDies checks that the containers of a dead shim count as killed, and leave nothing behind.
func TestShimDies(t *testing.T) {
	r := newRig(t)
	id := r.run([]string{"sleep", "1000"}, nil)
	c := mustFind(t, r, id)
	resp, err := c.run.shim.Tasks.Connect(r.deps.namespaced(t.Context()), connectRequest(id))
	r.must(err)
	kill9(t, int(resp.ShimPid))
	if code := r.end(id); code != 137 {
		t.Errorf("exit code %d", code)
	}
	if st := r.inspect(id).State; st.Pid != 0 || !strings.Contains(st.Error, "shim") {
		t.Errorf("pid %d, error %q", st.Pid, st.Error)
	}
	if st, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", resp.TaskPid)); err == nil && !strings.Contains(string(st), ") Z ") {
		t.Errorf("its process still runs: %s", st)
	}
	r.must(r.Start(t.Context(), id)) // in another shim
	r.must(r.Kill(t.Context(), id, ""))
}

// TestReboot empties the exec root, as a reboot does. Containers count as exited, and those with a restart
// policy are started.
func TestReboot(t *testing.T) {
	r := newRig(t)
	plain := r.run([]string{"sleep", "1000"}, nil)
	always := r.run([]string{"sleep", "1000"}, func(q *CreateRequest) {
		q.Request.HostConfig.RestartPolicy.Name = container.RestartPolicyAlways
	})
	stopped := r.run([]string{"sleep", "1000"}, func(q *CreateRequest) {
		q.Request.HostConfig.RestartPolicy.Name = container.RestartPolicyUnlessStopped
	})
	r.must(r.Kill(t.Context(), stopped, ""))
	resp, err := mustFind(t, r, plain).run.shim.Tasks.Connect(r.deps.namespaced(t.Context()), connectRequest(plain))
	r.must(err)
	pids := []int{int(resp.ShimPid), r.inspect(plain).State.Pid, r.inspect(always).State.Pid}
	r.reopen(func() {
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
		r.must(bundle.Remove(r.deps.bundles.Dir(plain)))
	})
	eventually(t, "policies", func() bool { return r.inspect(always).State.Running && !r.inspect(plain).State.Running })
	if st := r.inspect(plain).State; st.ExitCode != 137 || !strings.Contains(st.Error, "host") {
		t.Errorf("exit code %d, error %q", st.ExitCode, st.Error)
	}
	if r.inspect(stopped).State.Running {
		t.Error("a stopped container came back")
	}
}

func connectRequest(id string) *taskapi.ConnectRequest { return &taskapi.ConnectRequest{ID: id} }

// TestUnrecordedStart simulates a daemon that crashed after it started a process and before it recorded that.
// The next daemon adopts the process, or kills it if it was only created; the container can then be started
// again.
func TestUnrecordedStart(t *testing.T) {
	r := newRig(t)
	for _, begun := range []bool{true, false} {
		id := r.create([]string{"sleep", "1000"}, nil)
		c := mustFind(t, r, id)
		rec := c.View()
		run, err := c.launch(r.deps.detached(t.Context()), &rec)
		r.must(err)
		pid := rec.State.Pid
		if run.shim == nil || pid == 0 {
			t.Fatal("no process")
		}
		if !begun {
			r.must(os.Remove(filepath.Join(rec.RunDir, bundle.StartedFile)))
		}
		r.reopen(nil)
		if begun {
			if st := r.inspect(id).State; !st.Running || st.Pid != pid || st.StartedAt == "" {
				t.Errorf("state after adoption = %+v, want running with PID %d", st, pid)
			}
			r.must(r.Kill(t.Context(), id, ""))
			continue
		}
		eventually(t, "its end", func() bool { return r.inspect(id).State.Status == container.StateExited })
		if code := r.inspect(id).State.ExitCode; code != 137 {
			t.Errorf("exit code %d", code)
		}
		if runs(pid) {
			t.Error("its process still runs")
		}
		r.must(r.Start(t.Context(), id))
		r.must(r.Kill(t.Context(), id, ""))
	}
}

// TestUnrecordedStartInAFrozenShim is TestUnrecordedStart with a shim that does not answer the next daemon in
// time. The process must not be killed.
func TestUnrecordedStartInAFrozenShim(t *testing.T) {
	r := newRig(t)
	r.cfg.AdoptWithin = 100 * time.Millisecond
	id := r.create([]string{"sleep", "1000"}, nil)
	c := mustFind(t, r, id)
	rec := c.View()
	run, err := c.launch(r.deps.detached(t.Context()), &rec)
	r.must(err)
	resp, err := run.shim.Tasks.Connect(r.deps.namespaced(t.Context()), connectRequest(id))
	r.must(err)
	shim, pid := int(resp.ShimPid), rec.State.Pid
	defer func() { _ = syscall.Kill(shim, syscall.SIGCONT) }()
	r.reopen(func() { r.must(syscall.Kill(shim, syscall.SIGSTOP)) })
	if !mustFind(t, r, id).run.shim.Unresponsive() {
		t.Fatal("the frozen shim is not marked unresponsive")
	}
	r.must(syscall.Kill(shim, syscall.SIGCONT))
	if out, code := r.exec(id, "echo", "alive"); code != 0 || out != "alive\n" {
		t.Errorf("once the shim answers: %q %d", out, code)
	}
	if st := r.inspect(id).State; !st.Running || st.Pid != pid || !runs(pid) {
		t.Errorf("state after adoption = %+v, want running with PID %d", st, pid)
	}
}

// runs reports whether a process with this PID exists and has not exited.
func runs(pid int) bool {
	st, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err == nil && !strings.Contains(string(st), ") Z ")
}

// TestFrozenShim checks that a shim is not considered gone, however long it does not answer. The daemon
// starts, serves and restarts without it, and resumes control of its containers once it answers.
func TestFrozenShim(t *testing.T) {
	r := newRig(t)
	r.cfg.AdoptWithin = 100 * time.Millisecond
	lives, paused := r.run([]string{"sleep", "1000"}, nil), r.run([]string{"sleep", "1000"}, nil)
	r.must(r.Pause(t.Context(), paused))
	ended := r.run([]string{"sh", "-c", "exit 3"}, nil)
	r.end(ended)
	full := r.run([]string{"sleep", "1000"}, nil) // a shim holds three containers
	other := r.run([]string{"sleep", "1000"}, nil)
	pid := r.inspect(lives).State.Pid
	resp, err := mustFind(t, r, lives).run.shim.Tasks.Connect(r.deps.namespaced(t.Context()), connectRequest(lives))
	r.must(err)
	shim := int(resp.ShimPid)
	r.must(syscall.Kill(shim, syscall.SIGSTOP))
	defer func() { _ = syscall.Kill(shim, syscall.SIGCONT) }()

	for range 2 { // the second daemon stops while it still polls the shim
		r.reopen(nil)
		for _, id := range []string{lives, paused, full, other} {
			if st := r.inspect(id).State; !st.Running || st.Pid == 0 {
				t.Errorf("with its shim stopped: %+v", st)
			}
		}
		if !mustFind(t, r, lives).run.shim.Unresponsive() {
			t.Fatal("the frozen shim is not marked unresponsive")
		}
		if out, code := r.exec(other, "echo", "served"); code != 0 || out != "served\n" {
			t.Errorf("a container of another shim: %q %d", out, code)
		}
		r.must(r.Start(t.Context(), ended)) // it finds another shim
		r.end(ended)
	}
	r.must(syscall.Kill(shim, syscall.SIGCONT))
	eventually(t, "the shim's answer", func() bool { return !mustFind(t, r, lives).run.shim.Unresponsive() })
	if out, code := r.exec(lives, "echo", "alive"); code != 0 || out != "alive\n" {
		t.Errorf("exec after the shim resumed: %q %d, want alive and 0", out, code)
	}
	if st := r.inspect(lives).State; !st.Running || st.Pid != pid || !runs(pid) {
		t.Errorf("state after the shim resumed = %+v, want running with PID %d", st, pid)
	}
	if st := r.inspect(paused).State; st.Status != container.StatePaused {
		t.Errorf("paused: %+v", st)
	}
	r.must(r.Kill(t.Context(), lives, ""))
	if code := r.inspect(lives).State.ExitCode; code != 137 {
		t.Errorf("killed: %d", code)
	}
}

// TestStartUnanswered freezes a shim during a start. The start fails, and what the shim creates later is
// removed before the next start. A start before the shim answers fails without waiting.
func TestStartUnanswered(t *testing.T) {
	r := newRig(t)
	first := r.run([]string{"sleep", "1000"}, nil)
	id := r.create([]string{"sleep", "1000"}, nil)
	r.cfg.ShimTimeout = 200 * time.Millisecond
	r.reopen(nil)
	shim := mustFind(t, r, first).run.shim
	var pid int
	eventually(t, "the shim's answer", func() bool {
		resp, err := shim.Tasks.Connect(r.deps.namespaced(t.Context()), connectRequest(first))
		pid = int(resp.GetShimPid())
		return err == nil && !shim.Unresponsive()
	})
	r.must(syscall.Kill(pid, syscall.SIGSTOP))
	err := r.Start(t.Context(), id)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	again := r.Start(ctx, id)
	gone := r.Remove(ctx, id, RemoveOptions{Force: true})
	r.must(syscall.Kill(pid, syscall.SIGCONT))
	if !errdefs.IsUnavailable(err) || !errdefs.IsUnavailable(again) || !errdefs.IsUnavailable(gone) {
		t.Fatalf("with a frozen shim: start %v, second start %v, remove %v; want all unavailable", err, again, gone)
	}
	c := mustFind(t, r, id)
	eventually(t, "the failed start is cleaned up", func() bool { return isClosed(c.run.released) })
	r.cfg.ShimTimeout = 0
	r.reopen(nil)
	r.must(r.Start(t.Context(), id))
	procs := pidsBelow(t, r, id)
	if st := r.inspect(id).State; len(procs) != 1 || st.Pid != procs[0] {
		t.Errorf("pid %d, processes %v", st.Pid, procs)
	}
	if !r.inspect(first).State.Running {
		t.Error("another container of the same shim has stopped")
	}
}

// pidsBelow returns the processes in a container's cgroup.
func pidsBelow(t *testing.T, r *rig, id string) (pids []int) {
	t.Helper()
	seen := map[int]bool{}
	for _, dir := range r.deps.bundles.Cgroup(mustFind(t, r, id).View()).Dirs() {
		data, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
		r.must(err)
		for _, f := range strings.Fields(string(data)) {
			pid, err := strconv.Atoi(f)
			r.must(err)
			if !seen[pid] {
				pids = append(pids, pid)
			}
			seen[pid] = true
		}
	}
	return pids
}

// TestConcurrentStartsAndRemovals starts many containers at once, and removes them at once.
func TestConcurrentStartsAndRemovals(t *testing.T) {
	r := newRig(t)
	const n = 20
	var ids []string
	for range n {
		ids = append(ids, r.create([]string{"sleep", "1000"}, nil))
	}
	each := func(f func(id string) error) {
		errs := make(chan error, 1)
		for _, id := range ids {
			go func() { errs <- f(id) }()
		}
		for range n {
			if err := <-errs; err != nil {
				t.Error(err)
			}
		}
	}
	each(func(id string) error { return r.Start(t.Context(), id) })
	list, err := r.List(t.Context(), ListOptions{})
	if err != nil || len(list) != n {
		t.Errorf("%d run, want %d: %v", len(list), n, err)
	}
	each(func(id string) error { return r.Remove(t.Context(), id, RemoveOptions{Force: true}) })
}

// TestSweep checks that the snapshot of an interrupted creation is removed, and that of another daemon is
// kept.
func TestSweep(t *testing.T) {
	r := newRig(t)
	parent := mustFind(t, r, r.create(nil, nil)).View().ChainID
	sn := r.store.Client.SnapshotService(r.store.Snapshotter)
	ctx := r.deps.namespaced(t.Context())
	ours, theirs := strings.Repeat("a", 64), strings.Repeat("b", 64)
	for key, owner := range map[string]string{ours: r.cfg.DataRoot, theirs: "/elsewhere"} {
		r.must(r.Layers().CreateLayer(ctx, owner, key, parent))
	}
	r.must(os.MkdirAll(r.deps.bundles.Dir(ours)+"/rootfs", 0o755))
	r.reopen(nil)
	if _, err := sn.Stat(ctx, ours); err == nil {
		t.Error("our leftover is still there")
	}
	if _, err := sn.Stat(ctx, theirs); err != nil {
		t.Errorf("another's snapshot: %v", err)
	}
	if _, err := os.Stat(r.deps.bundles.Dir(ours)); err == nil {
		t.Error("the leftover's bundle is still there")
	}
}
