//go:build root

package data

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// pluginPID returns the id of a plugin's process in its machine, or 0.
func pluginPID(f *fleet.Fleet, machine, name string) int {
	f.T.Helper()
	id := f.Do(machine, "plugin inspect -f {{.ID}} "+name)
	files, _ := filepath.Glob(filepath.Join(f.Disk(machine), "plugins", "engine", "containers", "*", "container.json"))
	for _, file := range files {
		var rec record.Record
		raw, _ := os.ReadFile(file) // it may just have been removed
		if json.NewDecoder(strings.NewReader(string(raw))).Decode(&rec) == nil && rec.Name == "plugin-"+id {
			return rec.State.Pid
		}
	}
	return 0
}

func signalPlugin(f *fleet.Fleet, machine, name, signal string) (pid int) {
	f.T.Helper()
	if pid = pluginPID(f, machine, name); pid == 0 {
		f.T.Fatalf("plugin %s does not run on %s", name, machine)
	}
	f.Inside(machine, fmt.Sprintf("kill -%s %d", signal, pid))
	return pid
}

// killPlugin kills a plugin, and waits until the daemon has started it again.
func killPlugin(f *fleet.Fleet, machine, name string) {
	f.T.Helper()
	old := signalPlugin(f, machine, name, "KILL")
	f.Eventually(name+" is back", func() string {
		if pid := pluginPID(f, machine, name); pid == 0 || pid == old {
			return "there is no new process"
		}
		return ""
	})
}

// hasNoPlugins checks that a machine has no plugin, nor a directory or a mount of one.
func hasNoPlugins(f *fleet.Fleet, machine string) {
	f.T.Helper()
	f.OutputIs("", machine, "plugin ls -q")
	left := f.Inside(machine, "cd "+f.DataRoot(machine)+"/plugins && ls | grep -vx engine; ls engine/containers;"+
		"grep -e "+f.DataRoot(machine)+"/plugins -e "+f.DataRoot(machine)+"/csi -e /run/skep/p/ -e /run/skep/volumes /proc/self/mountinfo; true")
	if left != "" {
		f.T.Errorf("%s still has:\n%s", machine, left)
	}
}
