//go:build root

package data

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/node/plugin/plugintest"
	"github.com/skep-dev/skep/test/hosts/fixtures/cliplugins"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestVolumesOfServices checks that a task with a plugin's volume waits for a node that has the
// plugin, and that a task can read an image mount.
func TestVolumesOfServices(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.CLI = "docker"
	f.Load("busybox", "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Do("m1", "service create -d --no-resolve-image --name far --stop-signal KILL "+
		"--mount type=volume,source=data,target=/d,volume-driver=comb,volume-opt=a=b busybox sh -c",
		"echo $HOSTNAME > /d/file; exec sleep 1000")
	f.Eventually("it waits for the plugin", func() string {
		for _, task := range f.Tasks("m1", "far") {
			if strings.Contains(task.Err, "missing plugin on 2 nodes") {
				return ""
			}
		}
		return f.Do("m1", "service ps --no-trunc far")
	})

	dir := filepath.Join(f.Root, "plugin") // machines have a /tmp and a /run of their own
	p := plugintest.New(t, dir, "comb")
	p.Root = dir
	spec := "mkdir -p /etc/docker/plugins && echo unix://" + p.Socket + " > /etc/docker/plugins/comb.spec"
	if r := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", "w1", spec); r.Exit != 0 {
		t.Fatal(r.Err)
	}
	if node := f.Running("m1", "far", 1)[0].Node; node != "w1" {
		t.Errorf("it runs on %s", node)
	}
	f.Eventually("the plugin's volume has its file", func() string {
		if _, err := os.Stat(filepath.Join(p.Path("data"), "file")); err != nil {
			return err.Error()
		}
		return ""
	})
	f.CLI = "skep"
	for line, want := range map[string]string{
		"volume ls --format {{.Name}}|{{.Driver}}":                  "data|comb",
		"volume inspect --format {{.Scope}}|{{.Options}} data":      "global|map[a:b]",
		"plugin ls --format {{.Name}}|{{.Enabled}}":                 "comb|true",
		"info --format {{.Plugins.Volume}}":                         "[local comb]",
		"inspect --type plugin --format {{.Config.Interface}} comb": "{moby.plugins.http/v1 unix://" + p.Socket + " [docker.volumedriver/1.0]}",
	} {
		if got := f.Do("w1", line); got != want {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
	f.Do("m1", "service rm far")
	f.Eventually("the plugin is told that nobody has it", func() string { return strings.Join(p.Mounted("data"), " ") })

	// The same file works with Compose on the plugin's host and as a stack.
	from := t.TempDir()
	fleet.WriteFile(t, filepath.Join(from, "compose.yaml"), `name: hive
services: {keeps: {image: busybox, command: [sh, -c, "echo kept > /d/file; exec sleep 1000"], stop_grace_period: 0s, volumes: [jar:/d]}}
volumes: {jar: {driver: comb, driver_opts: {a: b}}}
`)
	host := cliplugins.New(f, "unix://"+f.Socket("w1"), from)
	for _, line := range [][2]string{{"skep compose up -d", "skep compose down -v"}, {"skep stack deploy -c DIR/compose.yaml hive", "skep stack rm hive"}} {
		if strings.Contains(line[0], "stack") {
			host.Env[3] = "SKEP_HOST=unix://" + f.Socket("m1")
		}
		host.Expect(0, line[0], "")
		f.Eventually(line[0]+": the plugin's volume has its file", func() string {
			if _, err := os.Stat(filepath.Join(p.Path("hive_jar"), "file")); err != nil {
				return err.Error()
			}
			return ""
		})
		host.Expect(0, line[1], "")
		f.Eventually(line[1]+": the plugin is told that nobody has it", func() string { return strings.Join(p.Mounted("hive_jar"), " ") })
		f.Try("w1", "volume rm hive_jar")
	}

	f.Do("m1", "service create -d --no-resolve-image --name reads --mount type=image,source=busybox,target=/img,image-subpath=bin busybox sh -c",
		"test -e /img/busybox && ! touch /img/x && exec sleep 1000")
	f.Running("m1", "reads", 1)
}
