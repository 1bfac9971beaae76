package hosts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/node/hostinfo/plugins/plugintest"
)

// TestVolumesOfServices checks that a task with a plugin's volume waits for a node that has the
// plugin, and that a task can read an image mount.
func TestVolumesOfServices(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1")
	f.cli = "docker"
	f.load("busybox", "m1", "w1")
	f.swarm([]string{"m1"}, []string{"w1"})
	f.do("m1", "service create -d --no-resolve-image --name far --mount type=volume,source=data,target=/d,volume-driver=comb,volume-opt=a=b busybox sh -c",
		"echo $HOSTNAME > /d/file; exec sleep 1000")
	f.eventually("it waits for the plugin", func() string {
		for _, task := range f.tasks("m1", "far") {
			if strings.Contains(task.err, "missing plugin on 2 nodes") {
				return ""
			}
		}
		return f.do("m1", "service ps --no-trunc far")
	})

	dir := filepath.Join(f.root, "plugin") // machines have a /tmp and a /run of their own
	p := plugintest.New(t, dir, "comb")
	p.Root = dir
	spec := "mkdir -p /etc/docker/plugins && echo unix://" + p.Socket + " > /etc/docker/plugins/comb.spec"
	if r := f.exec(nil, skepBin(), "machine", "ssh", "w1", spec); r.exit != 0 {
		t.Fatal(r.err)
	}
	if node := f.running("m1", "far", 1)[0].node; node != "w1" {
		t.Errorf("it runs on %s", node)
	}
	f.eventually("the plugin's volume has its file", func() string {
		if _, err := os.Stat(filepath.Join(p.Path("data"), "file")); err != nil {
			return err.Error()
		}
		return ""
	})
	f.cli = "skep"
	for line, want := range map[string]string{
		"volume ls --format {{.Name}}|{{.Driver}}":                  "data|comb",
		"volume inspect --format {{.Scope}}|{{.Options}} data":      "global|map[a:b]",
		"plugin ls --format {{.Name}}|{{.Enabled}}":                 "comb|true",
		"info --format {{.Plugins.Volume}}":                         "[local comb]",
		"inspect --type plugin --format {{.Config.Interface}} comb": "{moby.plugins.http/v1 unix://" + p.Socket + " [docker.volumedriver/1.0]}",
	} {
		if got := f.do("w1", line); got != want {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
	f.do("m1", "service rm far")
	f.eventually("the plugin is told that nobody has it", func() string { return strings.Join(p.Mounted("data"), " ") })

	// The same file works with Compose on the plugin's host and as a stack.
	from := t.TempDir()
	writeFile(t, filepath.Join(from, "compose.yaml"), `name: hive
services: {keeps: {image: busybox, command: [sh, -c, "echo kept > /d/file; exec sleep 1000"], stop_grace_period: 0s, volumes: [jar:/d]}}
volumes: {jar: {driver: comb, driver_opts: {a: b}}}
`)
	host := newCLIPlugins(f, "unix://"+filepath.Join(f.root, "w1", "skep.sock"), from)
	for _, line := range [][2]string{{"skep compose up -d", "skep compose down -v"}, {"skep stack deploy -c DIR/compose.yaml hive", "skep stack rm hive"}} {
		if strings.Contains(line[0], "stack") {
			host.env[3] = "SKEP_HOST=unix://" + filepath.Join(f.root, "m1", "skep.sock")
		}
		host.expect(0, line[0], "")
		f.eventually(line[0]+": the plugin's volume has its file", func() string {
			if _, err := os.Stat(filepath.Join(p.Path("hive_jar"), "file")); err != nil {
				return err.Error()
			}
			return ""
		})
		host.expect(0, line[1], "")
		f.eventually(line[1]+": the plugin is told that nobody has it", func() string { return strings.Join(p.Mounted("hive_jar"), " ") })
		f.try("w1", "volume rm hive_jar")
	}

	f.do("m1", "service create -d --no-resolve-image --name reads --mount type=image,source=busybox,target=/img,image-subpath=bin busybox sh -c",
		"test -e /img/busybox && ! touch /img/x && exec sleep 1000")
	f.running("m1", "reads", 1)
}
