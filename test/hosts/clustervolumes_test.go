package hosts

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/node/csi/csitest"
)

// csiPlugins runs a CSI plugin on each host. The plugins share one directory of volumes, which
// stands for a storage server.
func (f *fleet) csiPlugins(hosts ...string) *csitest.Plugin {
	f.t.Helper()
	dir := filepath.Join(f.root, "csi") // machines have a /tmp and a /run of their own
	program := filepath.Join(dir, "csiplugin")
	if out, err := exec.Command("go", "build", "-o", program, "./csiplugin").CombinedOutput(); err != nil {
		f.t.Fatalf("%v\n%s", err, out)
	}
	for _, host := range hosts {
		f.csiPlugin(dir, host)
	}
	return &csitest.Plugin{Root: filepath.Join(dir, "volumes")}
}

func (f *fleet) csiPlugin(dir, host string) {
	f.t.Helper()
	run := fmt.Sprintf("setsid %s/csiplugin %s/volumes at-%s /run/docker/csi/shelf.sock >%s/%s.log 2>&1 </dev/null & echo $! >/run/csi.pid", dir, dir, host, dir, host)
	if r := f.exec(nil, skepBin(), "machine", "ssh", host, run); r.exit != 0 {
		f.t.Fatal(r.err)
	}
}

// TestClusterVolumes creates a CSI volume, moves it with its data and its task to another host,
// drains it and removes it.
func TestClusterVolumes(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1")
	f.cli = "docker"
	f.load("busybox", "m1", "w1")
	f.swarm([]string{"m1"}, []string{"w1"})
	f.refused(1, "a cluster volume needs a CSI plugin", "m1", "volume create --type mount bad")
	f.do("m1", "volume create --driver shelf --type mount --scope single --sharing none --label a=b data")
	f.eventually("it says what it waits for", func() string {
		if got := f.do("m1", "volume inspect --format {{.Status.Error}} data"); !strings.Contains(got, `CSI plugin "shelf": there is no socket of it`) {
			return got
		}
		return ""
	})
	f.do("m1", "service create -d --no-resolve-image --name db --mount type=cluster,source=data,target=/d busybox sh -c",
		"echo $(hostname) >> /d/file; trap exit TERM; while :; do sleep 0.1; done")
	f.eventually("the task waits for the volume", func() string {
		for _, task := range f.tasks("m1", "db") {
			if strings.Contains(task.err, "cannot fulfill requested CSI volume mounts on 2 nodes") {
				return ""
			}
		}
		return f.do("m1", "service ps --no-trunc db")
	})
	p := f.csiPlugins("m1", "w1")
	first := f.running("m1", "db", 1)[0].node
	lines := func() int {
		b, _ := os.ReadFile(filepath.Join(p.Root, "csi-data", "data", "file"))
		return strings.Count(string(b), "\n")
	}
	f.eventually("the first task has written", func() string { return differ(lines(), 1) })
	for line, want := range map[string]string{
		"volume ls --filter driver=shelf --format {{.Name}}|{{.Driver}}|{{.Availability}}|{{.Status}}": "data|shelf|active|in use (1 node)",
		"volume inspect --format {{.Scope}}|{{.Labels}}|{{.ClusterVolume.Info.VolumeID}} data":         "global|map[a:b]|csi-data",
	} {
		if got := f.do("m1", line); got != want {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
	f.refused(1, "volume is still in use", "m1", "volume rm data")

	f.do("m1", "node update --availability drain "+first)
	f.eventually("it runs on the other host", func() string {
		for _, task := range f.tasks("m1", "db") {
			if task.node != first && strings.HasPrefix(task.state, "Running") {
				return differ(lines(), 2)
			}
		}
		return f.do("m1", "service ps --no-trunc db")
	})
	if at := p.Nodes("csi-data"); len(at) != 1 || at[0] == "at-"+first {
		t.Errorf("the volume is published to %v", at)
	}
	f.do("m1", "node update --availability active "+first)

	// An unavailable plugin delays only the shutdown of the task that uses it. Other tasks are not affected.
	second := f.running("m1", "db", 1)[0].node
	if r := f.exec(nil, skepBin(), "machine", "ssh", second, "kill $(cat /run/csi.pid)"); r.exit != 0 {
		t.Fatal(r.err)
	}
	f.do("m1", "service create -d --no-resolve-image --name other --replicas 2 busybox sleep 1000")
	f.do("m1", "volume update --availability drain data")
	f.running("m1", "other", 2)
	f.eventually("the task says what it waits for", func() string {
		for _, task := range f.tasks("m1", "db") {
			if strings.Contains(task.err, "waits to give back its volumes: CSI plugin") {
				return ""
			}
		}
		return f.do("m1", "service ps --no-trunc db")
	})
	if at := p.Nodes("csi-data"); len(at) != 1 {
		t.Errorf("the volume is published to %v", at)
	}
	f.csiPlugin(filepath.Dir(p.Root), second)
	f.eventually("nobody has it", func() string { return strings.Join(p.Nodes("csi-data"), " ") })
	f.do("m1", "volume update --availability active data")
	f.running("m1", "db", 1)
	f.eventually("the next task has written", func() string { return differ(lines(), 3) })

	f.do("m1", "service rm db")
	f.eventually("it can be removed", func() string { return f.try("m1", "volume rm data").err })
	f.eventually("it is gone", func() string { return f.do("m1", "volume ls --cluster -q") })
	if _, err := os.Stat(filepath.Join(p.Root, "csi-data")); !os.IsNotExist(err) {
		t.Errorf("its data is there still: %v", err)
	}
}

// TestCSIPluginOutage replaces tasks while a plugin is down. A replacement uses the volume on the
// host where it is still mounted, or on another host if the volume has multi-node scope. When the
// plugin returns, the unused volumes are unpublished.
func TestCSIPluginOutage(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1")
	f.cli = "docker"
	f.load("busybox", "m1", "w1")
	f.swarm([]string{"m1"}, []string{"w1"})
	p := f.csiPlugins("m1", "w1")
	f.do("m1", "volume create --driver shelf --type mount --scope single --sharing none data")
	f.do("m1", "volume create --driver shelf --type mount --scope multi --sharing all shared")
	for name, volume := range map[string]string{"db": "data", "web": "shared"} {
		f.do("m1", "service create -d --no-resolve-image --name "+name+" --restart-delay 0s --constraint node.hostname==w1 --mount type=cluster,source="+volume+",target=/d busybox sh -c",
			"echo $(hostname) >> /d/file; trap exit TERM; while :; do sleep 0.1; done")
		f.running("m1", name, 1)
	}
	written := func(volume string, want int) {
		t.Helper()
		f.eventually(fmt.Sprintf("%d tasks have written to %s", want, volume), func() string {
			b, _ := os.ReadFile(filepath.Join(p.Root, "csi-"+volume, "data", "file"))
			return differ(strings.Count(string(b), "\n"), want)
		})
	}
	written("data", 1)
	written("shared", 1)
	if r := f.exec(nil, skepBin(), "machine", "ssh", "w1", "kill $(cat /run/csi.pid); rm /run/docker/csi/shelf.sock"); r.exit != 0 {
		t.Fatal(r.err)
	}

	f.do("w1", "kill "+f.container(f.running("m1", "db", 1)[0])) // makes the task fail
	written("data", 2)
	f.do("m1", "service update -q --detach=false --force db")
	written("data", 3)
	f.do("m1", "service update -q --detach=false --constraint-rm node.hostname==w1 --constraint-add node.hostname==m1 web")
	written("shared", 2)
	if got := f.running("m1", "web", 1)[0].node; got != "m1" {
		t.Errorf("web runs on %s", got)
	}
	if got := f.do("m1", "service ps --no-trunc --format {{.CurrentState}}|{{.Error}} web"); !strings.Contains(got, "it waits to give back its volumes: CSI plugin") || strings.Count(got, "Shutdown") != 1 {
		t.Error(got)
	}
	f.do("m1", "service update -d --constraint-rm node.hostname==w1 --constraint-add node.hostname==m1 db")
	f.eventually("what may be on one host stays there", func() string {
		for _, task := range f.tasks("m1", "db") {
			if strings.Contains(task.err, "cannot fulfill requested CSI volume mounts") {
				return ""
			}
		}
		return f.do("m1", "service ps --no-trunc db")
	})
	if at := p.Nodes("csi-data"); len(at) != 1 || at[0] != "at-w1" {
		t.Errorf("data is published to %v", at)
	}

	f.csiPlugin(filepath.Dir(p.Root), "w1")
	f.running("m1", "db", 1)
	written("data", 4)
	for _, volume := range []string{"data", "shared"} {
		f.eventually(volume+" has left w1", func() string {
			if got := strings.Join(p.Nodes("csi-"+volume), " "); got != "at-m1" {
				return got
			}
			return ""
		})
	}
	if r := f.exec(nil, skepBin(), "machine", "ssh", "w1", "grep csi- /proc/mounts"); r.out != "" {
		t.Errorf("mounted at w1 still: %s", r.out)
	}
}

// TestBlockVolumes checks that a block volume appears as a device in its task's container.
func TestBlockVolumes(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1")
	f.cli = "docker"
	f.load("busybox", "m1")
	f.swarm([]string{"m1"}, nil)
	p := f.csiPlugins("m1")
	f.do("m1", "volume create --driver shelf --type block raw")
	f.do("m1", "service create -d --no-resolve-image --name db --mount type=cluster,source=raw,target=/dev/raw busybox sh -c",
		"test -c /dev/raw && head -c 9 /dev/raw >/dev/null && exec sleep 1000")
	f.running("m1", "db", 1)
	f.do("m1", "service rm db")
	f.eventually("it is taken back", func() string { return strings.Join(p.Nodes("csi-raw"), " ") })
}

func differ(got, want int) string {
	if got == want {
		return ""
	}
	return fmt.Sprintf("%d, want %d", got, want)
}
