//go:build root

package data

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/node/volume/csi/csitest"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// csiPlugins runs a CSI plugin on each host. The plugins share one directory of volumes, which
// stands for a storage server.
func csiPlugins(f *fleet.Fleet, hosts ...string) *csitest.Plugin {
	f.T.Helper()
	dir := filepath.Join(f.Root, "csi") // machines have a /tmp and a /run of their own
	program := filepath.Join(dir, "csiplugin")
	if out, err := exec.Command("go", "build", "-ldflags=-s", "-o", program, "../programs/csiplugin").CombinedOutput(); err != nil {
		f.T.Fatalf("%v\n%s", err, out)
	}
	for _, host := range hosts {
		csiPlugin(f, dir, host)
	}
	return &csitest.Plugin{Root: filepath.Join(dir, "volumes")}
}

func csiPlugin(f *fleet.Fleet, dir, host string) {
	f.T.Helper()
	run := fmt.Sprintf("setsid %s/csiplugin %s/volumes at-%s /run/docker/csi/shelf.sock >%s/%s.log 2>&1 </dev/null & echo $! >/run/csi.pid", dir, dir, host, dir, host)
	if r := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", host, run); r.Exit != 0 {
		f.T.Fatal(r.Err)
	}
}

// TestClusterVolumes creates a CSI volume, moves it with its data and its task to another host,
// drains it and removes it.
func TestClusterVolumes(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.CLI = "docker"
	f.Load("busybox", "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Refused(1, "a cluster volume needs a CSI plugin", "m1", "volume create --type mount bad")
	f.Do("m1", "volume create --driver shelf --type mount --scope single --sharing none --label a=b data")
	f.Eventually("it says what it waits for", func() string {
		if got := f.Do("m1", "volume inspect --format {{.Status.Error}} data"); !strings.Contains(got, `CSI plugin "shelf": there is no socket of it`) {
			return got
		}
		return ""
	})
	f.Do("m1", "service create -d --no-resolve-image --name db --mount type=cluster,source=data,target=/d busybox sh -c",
		"echo $(hostname) >> /d/file; trap exit TERM; sleep 1d & wait")
	f.Eventually("the task waits for the volume", func() string {
		for _, task := range f.Tasks("m1", "db") {
			if strings.Contains(task.Err, "cannot fulfill requested CSI volume mounts on 2 nodes") {
				return ""
			}
		}
		return f.Do("m1", "service ps --no-trunc db")
	})
	p := csiPlugins(f, "m1", "w1")
	first := f.Running("m1", "db", 1)[0].Node
	lines := func() int {
		b, _ := os.ReadFile(filepath.Join(p.Root, "csi-data", "data", "file"))
		return strings.Count(string(b), "\n")
	}
	f.Eventually("the first task has written", func() string { return differ(lines(), 1) })
	for line, want := range map[string]string{
		"volume ls --filter driver=shelf --format {{.Name}}|{{.Driver}}|{{.Availability}}|{{.Status}}": "data|shelf|active|in use (1 node)",
		"volume inspect --format {{.Scope}}|{{.Labels}}|{{.ClusterVolume.Info.VolumeID}} data":         "global|map[a:b]|csi-data",
	} {
		if got := f.Do("m1", line); got != want {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
	f.Refused(1, "volume is still in use", "m1", "volume rm data")

	f.Do("m1", "node update --availability drain "+first)
	f.Eventually("it runs on the other host", func() string {
		for _, task := range f.Tasks("m1", "db") {
			if task.Node != first && strings.HasPrefix(task.State, "Running") {
				return differ(lines(), 2)
			}
		}
		return f.Do("m1", "service ps --no-trunc db")
	})
	if at := p.Nodes("csi-data"); len(at) != 1 || at[0] == "at-"+first {
		t.Errorf("the volume is published to %v", at)
	}
	f.Do("m1", "node update --availability active "+first)

	// An unavailable plugin delays only the shutdown of the task that uses it. Other tasks are not affected.
	second := f.Running("m1", "db", 1)[0].Node
	if r := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", second, "kill $(cat /run/csi.pid)"); r.Exit != 0 {
		t.Fatal(r.Err)
	}
	f.Do("m1", "service create -d --no-resolve-image --name other --replicas 2 busybox sleep 1000")
	f.Do("m1", "volume update --availability drain data")
	f.Running("m1", "other", 2)
	f.Eventually("the task says what it waits for", func() string {
		for _, task := range f.Tasks("m1", "db") {
			if strings.Contains(task.Err, "waits to give back its volumes: CSI plugin") {
				return ""
			}
		}
		return f.Do("m1", "service ps --no-trunc db")
	})
	if at := p.Nodes("csi-data"); len(at) != 1 {
		t.Errorf("the volume is published to %v", at)
	}
	csiPlugin(f, filepath.Dir(p.Root), second)
	f.Eventually("nobody has it", func() string { return strings.Join(p.Nodes("csi-data"), " ") })
	f.Do("m1", "volume update --availability active data")
	f.Running("m1", "db", 1)
	f.Eventually("the next task has written", func() string { return differ(lines(), 3) })

	f.Do("m1", "service rm db")
	f.Eventually("it can be removed", func() string { return f.Try("m1", "volume rm data").Err })
	f.Eventually("it is gone", func() string { return f.Do("m1", "volume ls --cluster -q") })
	if _, err := os.Stat(filepath.Join(p.Root, "csi-data")); !os.IsNotExist(err) {
		t.Errorf("its data is there still: %v", err)
	}
	f.Step("block", func(f *fleet.Fleet) { usesABlockVolume(f, p) })
}

// TestCSIPluginOutage replaces tasks while a plugin is down. A replacement uses the volume on the
// host where it is still mounted, or on another host if the volume has multi-node scope. When the
// plugin returns, the unused volumes are unpublished.
func TestCSIPluginOutage(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.CLI = "docker"
	f.Load("busybox", "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	p := csiPlugins(f, "m1", "w1")
	f.Do("m1", "volume create --driver shelf --type mount --scope single --sharing none data")
	f.Do("m1", "volume create --driver shelf --type mount --scope multi --sharing all shared")
	for name, volume := range map[string]string{"db": "data", "web": "shared"} {
		f.Do("m1", "service create -d --no-resolve-image --name "+name+" --restart-delay 0s --constraint node.hostname==w1 --mount type=cluster,source="+volume+",target=/d busybox sh -c",
			"echo $(hostname) >> /d/file; trap exit TERM; sleep 1d & wait")
		f.Running("m1", name, 1)
	}
	written := func(volume string, want int) {
		t.Helper()
		f.Eventually(fmt.Sprintf("%d tasks have written to %s", want, volume), func() string {
			b, _ := os.ReadFile(filepath.Join(p.Root, "csi-"+volume, "data", "file"))
			return differ(strings.Count(string(b), "\n"), want)
		})
	}
	written("data", 1)
	written("shared", 1)
	if r := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", "w1", "kill $(cat /run/csi.pid); rm /run/docker/csi/shelf.sock"); r.Exit != 0 {
		t.Fatal(r.Err)
	}

	f.Do("w1", "kill "+f.Container(f.Running("m1", "db", 1)[0])) // makes the task fail
	written("data", 2)
	f.Do("m1", "service update -q --detach=false --update-monitor 100ms --force db")
	written("data", 3)
	f.Do("m1", "service update -q --detach=false --constraint-rm node.hostname==w1 --constraint-add node.hostname==m1 web")
	written("shared", 2)
	if got := f.Running("m1", "web", 1)[0].Node; got != "m1" {
		t.Errorf("web runs on %s", got)
	}
	if got := f.Do("m1", "service ps --no-trunc --format {{.CurrentState}}|{{.Error}} web"); !strings.Contains(got, "it waits to give back its volumes: CSI plugin") || strings.Count(got, "Shutdown") != 1 {
		t.Error(got)
	}
	f.Do("m1", "service update -d --constraint-rm node.hostname==w1 --constraint-add node.hostname==m1 db")
	f.Eventually("what may be on one host stays there", func() string {
		for _, task := range f.Tasks("m1", "db") {
			if strings.Contains(task.Err, "cannot fulfill requested CSI volume mounts") {
				return ""
			}
		}
		return f.Do("m1", "service ps --no-trunc db")
	})
	if at := p.Nodes("csi-data"); len(at) != 1 || at[0] != "at-w1" {
		t.Errorf("data is published to %v", at)
	}

	csiPlugin(f, filepath.Dir(p.Root), "w1")
	f.Running("m1", "db", 1)
	written("data", 4)
	for _, volume := range []string{"data", "shared"} {
		f.Eventually(volume+" has left w1", func() string {
			if got := strings.Join(p.Nodes("csi-"+volume), " "); got != "at-m1" {
				return got
			}
			return ""
		})
	}
	if r := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", "w1", "grep csi- /proc/mounts"); r.Out != "" {
		t.Errorf("mounted at w1 still: %s", r.Out)
	}
}

// usesABlockVolume checks that a block volume appears as a device in its task's container.
func usesABlockVolume(f *fleet.Fleet, p *csitest.Plugin) {
	f.Do("m1", "volume create --driver shelf --type block raw")
	f.Do("m1", "service create -d --no-resolve-image --name block --stop-signal KILL "+
		"--mount type=cluster,source=raw,target=/dev/raw busybox sh -c",
		"test -c /dev/raw && head -c 9 /dev/raw >/dev/null && exec sleep 1000")
	f.Running("m1", "block", 1)
	f.Do("m1", "service rm block")
	f.Eventually("it is taken back", func() string { return strings.Join(p.Nodes("csi-raw"), " ") })
}

func differ(got, want int) string {
	if got == want {
		return ""
	}
	return fmt.Sprintf("%d, want %d", got, want)
}
