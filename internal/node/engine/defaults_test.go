//go:build root

package engine

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/engine/spec"
)

// noMkdir is a seccomp profile that denies creating directories.
const noMkdir = `{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}]}`

// scriptOutput runs a script and returns its output.
func (r *rig) scriptOutput(script string, change func(*CreateRequest)) string {
	r.t.Helper()
	id := r.run([]string{"sh", "-c", "exec 2>&1; " + script}, change)
	r.end(id)
	return r.logs(id)
}

// TestDaemonDefaults checks that the daemon's defaults apply only to containers that do not set the option.
func TestDaemonDefaults(t *testing.T) {
	r := newRig(t)
	dir := t.TempDir()
	script := fmt.Sprintf("#!/bin/sh\necho \"$@\" >>%s/called\nexec %s \"$@\"\n", dir, r.programs.Runc)
	r.must(os.WriteFile(filepath.Join(dir, "runtime"), []byte(script), 0o755))
	r.cfg.Runtimes = map[string]string{"mine": filepath.Join(dir, "runtime")}
	r.cfg.Defaults = spec.Defaults{
		ShmSize: 3 << 20, IPC: container.IPCModeShareable, Cgroupns: container.CgroupnsModeHost,
		Seccomp: noMkdir, NoNewPrivileges: true, Network: "none",
		Ulimits: []*container.Ulimit{{Name: "nofile", Soft: 500, Hard: 600}},
	}
	r.reopen(nil)

	const look = "mkdir /x && echo made; grep NoNewPrivs /proc/self/status; grep ' /dev/shm ' /proc/self/mounts"
	got := r.scriptOutput(look, nil)
	for _, want := range []string{"mkdir: can't create directory", "NoNewPrivs:\t1", "size=3072k"} {
		if !strings.Contains(got, want) {
			t.Errorf("by default: %q is not in %q", want, got)
		}
	}
	got = r.scriptOutput(look, func(q *CreateRequest) {
		q.Request.HostConfig.SecurityOpt = []string{"seccomp=unconfined", "no-new-privileges=false"}
		q.Request.HostConfig.ShmSize = 5 << 20
		q.Request.HostConfig.Runtime = "mine"
	})
	for _, want := range []string{"made\n", "NoNewPrivs:\t0", "size=5120k"} {
		if !strings.Contains(got, want) {
			t.Errorf("with the container's own settings: %q is not in %q", want, got)
		}
	}
	if called, err := os.ReadFile(filepath.Join(dir, "called")); err != nil || !strings.Contains(string(called), "create") {
		t.Errorf("the runtime was called with %q, %v", called, err)
	}
	// A privileged container has a filter only if it names one.
	privileged := func(opts ...string) func(*CreateRequest) {
		return func(q *CreateRequest) { q.Request.HostConfig.Privileged, q.Request.HostConfig.SecurityOpt = true, opts }
	}
	if got := r.scriptOutput("mkdir /x && echo made", privileged()); got != "made\n" {
		t.Errorf("privileged: %q", got)
	}
	if got := r.scriptOutput("mkdir /x && echo made", privileged("seccomp="+noMkdir)); !strings.Contains(got, "can't create") {
		t.Errorf("privileged, with a profile: %q", got)
	}
	hc := r.inspect(r.create([]string{"true"}, func(q *CreateRequest) {
		q.Request.HostConfig.Memory, q.Request.HostConfig.NetworkMode = 16<<20, "default"
	})).HostConfig
	if hc.NetworkMode != "none" {
		t.Errorf("without a default bridge a container is in network %s", hc.NetworkMode)
	}
	if hc.IpcMode != "shareable" || hc.CgroupnsMode != "host" || hc.ShmSize != 3<<20 || hc.MemorySwap != 32<<20 || hc.Runtime != "runc" {
		t.Errorf("shown: ipc %s, cgroup %s, shm %d, swap %d, runtime %s", hc.IpcMode, hc.CgroupnsMode, hc.ShmSize, hc.MemorySwap, hc.Runtime)
	}
	if d := cmp.Diff(r.cfg.Defaults.Ulimits, hc.Ulimits); d != "" {
		t.Errorf("shown ulimits: %s", d)
	}
}

func ipc(mode string) func(*CreateRequest) {
	return func(q *CreateRequest) { q.Request.HostConfig.IpcMode = container.IpcMode(mode) }
}

// TestIPC checks that a container that joins another's IPC namespace also gets its shared memory, if that is
// shareable.
func TestIPC(t *testing.T) {
	r := newRig(t)
	donor := r.run([]string{"sh", "-c", "echo shared >/dev/shm/f; sleep 1000"}, func(q *CreateRequest) {
		q.Name = "donor"
		ipc("shareable")(q)
	})
	eventually(t, "something to share", func() bool { _, code := r.exec(donor, "cat", "/dev/shm/f"); return code == 0 })
	ns, _ := r.exec(donor, "busybox", "readlink", "/proc/self/ns/ipc")
	friend := r.run([]string{"sleep", "1000"}, ipc("container:donor"))
	if got, _ := r.exec(friend, "sh", "-c", "cat /dev/shm/f; busybox readlink /proc/self/ns/ipc"); got != "shared\n"+ns {
		t.Errorf("a friend sees %q, want the file and %q", got, ns)
	}
	if mode := r.inspect(friend).HostConfig.IpcMode; string(mode) != "container:"+donor {
		t.Errorf("shown as %s", mode)
	}
	// Join a container that has itself joined another, after a restart of the daemon.
	r.reopen(nil)
	if got := r.scriptOutput("cat /dev/shm/f", ipc("container:"+friend)); got != "shared\n" {
		t.Errorf("a container that joins an IPC namespace through another one reads %q, want shared", got)
	}
	alone := r.run([]string{"sleep", "1000"}, ipc("private"))
	stopped := r.create([]string{"true"}, ipc("shareable"))
	for id, want := range map[string]string{
		alone:   "non-shareable IPC (hint: use IpcMode:shareable for the donor container)",
		stopped: "failed to join IPC namespace: container " + stopped + " is not running",
	} {
		err := r.Start(t.Context(), r.create([]string{"true"}, ipc("container:"+id)))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// TestRecursiveReadOnly checks that a read-only mount also makes the mounts below it read-only.
func TestRecursiveReadOnly(t *testing.T) {
	r := newRig(t)
	top := t.TempDir()
	below := filepath.Join(top, "below")
	r.must(os.Mkdir(below, 0o755))
	r.must(unix.Mount("tmpfs", below, "tmpfs", 0, "size=1m"))
	t.Cleanup(func() { _ = unix.Unmount(below, unix.MNT_DETACH) })
	const try = "touch /top/below/f && echo written"
	if got := r.scriptOutput(try, func(q *CreateRequest) { q.Request.HostConfig.Binds = []string{top + ":/top:ro"} }); !strings.Contains(got, "Read-only") {
		t.Errorf("-v …:ro: %q", got)
	}
	for opts, want := range map[mount.BindOptions]string{
		{}:                             "Read-only",
		{ReadOnlyForceRecursive: true}: "Read-only",
		{ReadOnlyNonRecursive: true}:   "written",
		{NonRecursive: true}:           "Read-only", // mounts below it are left out
	} {
		got := r.scriptOutput(try, func(q *CreateRequest) {
			q.Request.HostConfig.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: top, Target: "/top", ReadOnly: true, BindOptions: &opts}}
		})
		if !strings.Contains(got, want) {
			t.Errorf("%+v: got %q, want %q", opts, got, want)
		}
	}
}

// TestHealthChecksThatCannotRun checks that a health check that would never run is refused, and that a
// missing command is reported.
func TestHealthChecksThatCannotRun(t *testing.T) {
	r := newRig(t)
	for _, test := range [][]string{{"CMD"}, {"CMD-SHELL"}, {"CMD-SHELL", ""}, {"FOO", "x"}, {""}} {
		if _, err := r.tryCreate([]string{"true"}, func(q *CreateRequest) {
			q.Request.Config.Healthcheck = &container.HealthConfig{Test: test}
		}); err == nil {
			t.Errorf("health check %q was accepted, want an error", test)
		}
	}
	id := r.run([]string{"sleep", "1000"}, func(q *CreateRequest) {
		q.Request.Config.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "/none"}, Interval: 10e6, Retries: 1}
	})
	eventually(t, "the reason", func() bool {
		h := r.inspect(id).State.Health
		return h.Status == container.Unhealthy && strings.Contains(h.Log[0].Output, `"/none"`) && strings.Contains(h.Log[0].Output, "no such file")
	})
}
