package hosts

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/node/engine/record"
)

// The configurations of the tests' plugins, in the spelling of Docker's documentation.
const (
	ownPlugin = `"entrypoint": ["/plugin"],
		"env": [{"name": "TOKEN", "value": "default", "settable": ["value"]}, {"name": "FIXED", "value": "1"}],
		"args": {"name": "args", "value": [], "settable": ["value"]},`
	sharedMount = `{"name": "shared", "source": "/nonexistent", "destination": "/shared", "type": "bind",
		"options": ["rbind"], "settable": ["source"]},
		{"name": "optional", "source": "", "destination": "/optional", "type": "bind", "options": ["rbind"], "settable": ["source"]}`
	logPlugin = `{` + ownPlugin + `"mounts": [` + sharedMount + `],
		"interface": {"socket": "test.sock", "types": ["docker.logdriver/1.0"]}}`
	logAndVolumePlugin = `{` + ownPlugin + `"mounts": [` + sharedMount + `], "propagatedMount": "/mnt",
		"interface": {"socket": "test.sock", "types": ["docker.logdriver/1.0", "docker.volumedriver/1.0"]}}`
	csiPlugin = `{"entrypoint": ["/plugin", "csi"], "propagatedMount": "/data/published", "network": {"type": "host"},
		"mounts": [` + sharedMount + `, {"source": "/dev", "destination": "/dev", "type": "bind", "options": ["rbind", "rshared"]}],
		"linux": {"capabilities": ["CAP_SYS_ADMIN"], "allowAllDevices": true},
		"interface": {"socket": "test.sock", "types": ["docker.csinode/1.0", "docker.csicontroller/1.0"]}}`
	rclonePlugin = `{"entrypoint": ["/rclone", "serve", "docker"], "workdir": "/data", "propagatedMount": "/mnt",
		"args": {"name": "args", "value": [], "settable": ["value"]},
		"env": [{"name": "RCLONE_BASE_DIR", "value": "/mnt"}, {"name": "RCLONE_CACHE_DIR", "value": "/data/cache"},
			{"name": "RCLONE_CONFIG", "value": "/data/rclone.conf"}],
		"mounts": [` + sharedMount + `, {"name": "cache", "source": "/nonexistent", "destination": "/data/cache", "type": "bind",
			"options": ["rbind"], "settable": ["source"]}],
		"linux": {"capabilities": ["CAP_SYS_ADMIN"], "devices": [{"path": "/dev/fuse"}]},
		"interface": {"socket": "rclone.sock", "types": ["docker.volumedriver/1.0"]}}`
)

// pluginKit creates plugins on the machine m1.
type pluginKit struct {
	dir    string // has config.json and rootfs
	shared string // a directory that all machines see
}

func (f *fleet) newPluginKit() pluginKit {
	f.t.Helper()
	k := pluginKit{dir: f.t.TempDir(), shared: f.t.TempDir()}
	f.run("env", "CGO_ENABLED=0", "go", "build", "-o", filepath.Join(k.dir, "rootfs", "plugin"), "./managedplugin")
	return k
}

// run runs a program on the test's own host.
func (f *fleet) run(name string, args ...string) {
	f.t.Helper()
	if r := f.exec(nil, name, args...); r.exit != 0 {
		f.t.Fatalf("%s %q: %s%s", name, args, r.out, r.err)
	}
}

// write puts a configuration and a version into the kit's directory, and returns that.
func (k pluginKit) write(t *testing.T, config, version string) string {
	writeFile(t, filepath.Join(k.dir, "config.json"), config)
	writeFile(t, filepath.Join(k.dir, "rootfs", "version"), version)
	return k.dir
}

// publish pushes a plugin, and removes it from m1 again.
func (k pluginKit) publish(f *fleet, name, config, version string) {
	f.t.Helper()
	f.do("m1", "plugin create "+name+" "+k.write(f.t, config, version))
	f.do("m1", "plugin push "+name)
	f.do("m1", "plugin rm "+name)
}

// logged waits until the log plugin has written the lines to a file.
func (k pluginKit) logged(f *fleet, file string, lines ...string) {
	f.t.Helper()
	f.eventually("the plugin has the lines", func() string {
		text, _ := os.ReadFile(filepath.Join(k.shared, file)) // missing before the first start
		for _, line := range lines {
			if !strings.Contains(string(text), line+"\n") {
				return fmt.Sprintf("no %q in %.2000q", line, text)
			}
		}
		return ""
	})
}

// pluginPID returns the id of a plugin's process in its machine, or 0.
func (f *fleet) pluginPID(machine, name string) int {
	f.t.Helper()
	id := f.do(machine, "plugin inspect -f {{.ID}} "+name)
	files, _ := filepath.Glob(filepath.Join(f.disk(machine), "plugins", "engine", "containers", "*", "container.json"))
	for _, file := range files {
		var rec record.Record
		raw, _ := os.ReadFile(file) // it may just have been removed
		if json.NewDecoder(strings.NewReader(string(raw))).Decode(&rec) == nil && rec.Name == "plugin-"+id {
			return rec.State.Pid
		}
	}
	return 0
}

func (f *fleet) signalPlugin(machine, name, signal string) (pid int) {
	f.t.Helper()
	if pid = f.pluginPID(machine, name); pid == 0 {
		f.t.Fatalf("plugin %s does not run on %s", name, machine)
	}
	f.inside(machine, fmt.Sprintf("kill -%s %d", signal, pid))
	return pid
}

// killPlugin kills a plugin, and waits until the daemon has started it again.
func (f *fleet) killPlugin(machine, name string) {
	f.t.Helper()
	old := f.signalPlugin(machine, name, "KILL")
	f.eventually(name+" is back", func() string {
		if pid := f.pluginPID(machine, name); pid == 0 || pid == old {
			return "there is no new process"
		}
		return ""
	})
}

// outputIs fails the test unless a command prints exactly that.
func (f *fleet) outputIs(want, machine, line string, more ...string) {
	f.t.Helper()
	if got := f.do(machine, line, more...); got != want {
		f.t.Errorf("%s $ %s %q: %q, want %q", machine, line, more, got, want)
	}
}

// hasNoPlugins checks that a machine has no plugin, nor a directory or a mount of one.
func (f *fleet) hasNoPlugins(machine string) {
	f.t.Helper()
	f.outputIs("", machine, "plugin ls -q")
	left := f.inside(machine, "cd "+f.data(machine)+"/plugins && ls | grep -vx engine; ls engine/containers;"+
		"grep -e "+f.data(machine)+"/plugins -e "+f.data(machine)+"/csi -e /run/skep/p/ -e /run/skep/volumes /proc/self/mountinfo; true")
	if left != "" {
		f.t.Errorf("%s still has:\n%s", machine, left)
	}
}
