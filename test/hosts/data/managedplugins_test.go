//go:build root

package data

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/command"
	"github.com/skep-dev/skep/test/hosts/fixtures/conda"
	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fixtures/pluginkit"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fixtures/testregistry"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestManagedPlugins takes a log plugin, a CSI plugin and rclone from a registry to three nodes, and uses, upgrades,
// kills and removes them there.
func TestManagedPlugins(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	nodes := []string{"m1", "w1", "w2"}
	f := fleet.New(t, append([]string{"--daemon-arg=--insecure-registry=0.0.0.0/0"}, nodes...)...)
	f.Env = []string{"DOCKER_CONFIG=" + t.TempDir()}
	f.Load("busybox", nodes...)
	f.Swarm(nodes[:1], nodes[1:2])
	var password atomic.Pointer[string]
	password.Store(new("secret"))
	hub, kit := testregistry.StartLocked(f, &password), pluginkit.New(f)
	f.Do("m1", "login -u me -p secret "+hub)
	kit.Publish(f, hub+"/team/logs:1", pluginkit.LogPlugin, "v1")
	kit.Publish(f, hub+"/team/logs:2", pluginkit.LogPlugin, "v2")
	kit.Publish(f, hub+"/team/csi:1", pluginkit.CsiPlugin, "v1")
	kit.Publish(f, hub+"/team/csi:2", pluginkit.CsiPlugin, "v2")

	f.Step("logs", func(f *fleet.Fleet) { logPluginOnNodes(f, kit, hub) })
	f.Step("csi", func(f *fleet.Fleet) { csiPluginOnNodes(f, kit, hub) })
	f.Step("rclone", func(f *fleet.Fleet) { rcloneOnNodes(f, kit, hub) })
	for _, n := range nodes {
		hasNoPlugins(f, n)
	}
	f.OutputIs("NAME   NODE   SCOPE   REFERENCE   STATE   ERROR", "m1", "plugin ls --nodes")
}

const onNodes = " --nodes --with-registry-auth --grant-all-permissions "

func logPluginOnNodes(f *fleet.Fleet, kit pluginkit.Kit, hub string) {
	const service = "service create -d --no-resolve-image --name talk --mode global --stop-signal KILL " +
		"--log-driver logs --log-opt file=talk busybox sh -c"
	const talk = "while :; do echo hello; sleep 0.2; done"
	f.Refused(1, "no log driver named 'logs'", "m1", service, talk)
	f.Refused(1, "mount: [/nonexistent]", "m1", "plugin install --nodes "+hub+"/team/logs:1") // and no answer
	f.Refused(1, `"FIXED" is not settable`, "m1", "plugin install"+onNodes+hub+"/team/logs:1 FIXED=2")
	in := inbox.Start(f, "m1")
	f.Do("m1", "swarm update --alert-after 1s")
	f.Do("m1", "alert receiver add --no-test all "+in.URL+"/all")
	f.Refused(1, "w1: failed: it has exited with code 7: the token is not valid", "m1",
		"plugin install"+onNodes+"--alias logs "+hub+"/team/logs:1 TOKEN=wrong shared.source="+kit.Shared)
	await.Warning(f, "m1", true, "plugin logs:latest does not work on m1, w1")
	in.Await("all", "firing plugin logs:latest")
	f.Says("w1: running", "m1", "plugin set --nodes logs TOKEN=right")
	await.Warning(f, "m1", false, "plugin logs:latest")

	f.Do("w2", "swarm join --advertise-addr eth0 --token "+f.Do("m1", "swarm join-token -q worker")+" "+f.IP("m1")+":2377")
	f.Do("m1", service, talk)
	kit.Logged(f, "talk", "v1 right m1 stdout hello", "v1 right w1 stdout hello", "v1 right w2 stdout hello")

	f.Running("m1", "talk", 3)
	f.Refused(1, "w2: waiting: plugin logs:latest is in use by container talk.", "m1", "plugin upgrade"+onNodes+"logs "+hub+"/team/logs:2")
	f.Do("m1", "plugin upgrade --force"+onNodes+"logs:latest "+hub+"/team/logs:2")
	kit.Logged(f, "talk", "v2 right m1 stdout hello", "v2 right w1 stdout hello", "v2 right w2 stdout hello")

	killPlugin(f, "w1", "logs")
	in.Await("all", "resolved plugin logs:latest")
	f.Do("m1", "service rm talk")
	f.Do("m1", "plugin rm --nodes --force logs")
}

func csiPluginOnNodes(f *fleet.Fleet, kit pluginkit.Kit, hub string) {
	f.Do("m1", "plugin install"+onNodes+"--alias shelf "+hub+"/team/csi:1 shared="+kit.Shared)
	f.Do("m1", "volume create --driver shelf --type mount --scope multi --sharing all data")
	f.Do("m1", "service create -d --no-resolve-image --name db --mode global --stop-signal KILL --hostname {{.Node.Hostname}} "+
		"--mount type=cluster,source=data,target=/d busybox sh -c", "echo up >/d/$(hostname); exec sleep 10000")
	f.Running("m1", "db", 3)
	stored := filepath.Join("csi", "csi-data", "data")
	for _, n := range []string{"m1", "w1", "w2"} {
		kit.Logged(f, filepath.Join(stored, n), "up")
	}
	f.Refused(1, "is in use by task", "w1", "plugin disable shelf")

	f.Do("m1", "plugin upgrade --force"+onNodes+"shelf "+hub+"/team/csi:2")
	killPlugin(f, "w1", "shelf")
	f.Do("w1", "exec "+f.Do("w1", "ps -q --filter label=com.docker.swarm.service.name=db")+" sh -c", "echo later >/d/w1")
	kit.Logged(f, filepath.Join(stored, "w1"), "later")

	f.Do("m1", "service rm db") // the new processes unmount what the old ones have mounted
	f.Eventually("the volume is removed", func() string { return f.Try("m1", "volume rm data").Err })
	f.Eventually("the plugin has deleted it", func() string {
		if _, err := os.Stat(filepath.Join(kit.Shared, stored)); err == nil {
			return "it exists"
		}
		return ""
	})
	f.Do("m1", "plugin rm --nodes shelf")
}

func rcloneOnNodes(f *fleet.Fleet, own pluginkit.Kit, hub string) {
	kit := pluginkit.Kit{Dir: f.T.TempDir(), Shared: own.Shared}
	rootfs, exported := filepath.Join(kit.Dir, "rootfs"), filepath.Join(f.T.TempDir(), "fuse3.tar")
	newer := conda.Program(f.T, "rclone")
	f.Run("install", "-D", fleet.Built("conda/older/bin/rclone"), filepath.Join(rootfs, "rclone"))
	f.Load("fuse3", "m1")
	f.Do("m1", "export -o "+exported+" "+f.Do("m1", "create fuse3"))
	f.Run("tar", "-xf", exported, "-C", rootfs)
	f.Run("mkdir", filepath.Join(kit.Shared, "remote"))
	kit.Publish(f, hub+"/team/rclone:1", pluginkit.RclonePlugin, "v1")
	f.Run("install", newer, filepath.Join(rootfs, "rclone"))
	kit.Publish(f, hub+"/team/rclone:2", pluginkit.RclonePlugin, "v2")
	for _, n := range []string{"m1", "w1", "w2"} {
		f.Inside(n, "mkdir /run/rclone")
	}
	f.Do("m1", "plugin install"+onNodes+"--alias rclone "+hub+"/team/rclone:1 cache=/run/rclone shared="+kit.Shared, "args=-v --allow-other")
	f.Do("m1", "service create -d --no-resolve-image --name files --mode global --stop-signal KILL --hostname {{.Node.Hostname}} "+
		"--mount source=remote,target=/d,volume-driver=rclone,volume-opt=remote=/shared/remote busybox sh -c",
		"echo up >/d/$(hostname); exec sleep 10000")
	for _, n := range []string{"m1", "w1", "w2"} {
		kit.Logged(f, "remote/"+n, "up")
	}
	f.Running("m1", "files", 3)

	pid, task := pluginPID(f, "w1", "rclone"), f.Do("w1", "ps -q --filter label=com.docker.swarm.service.name=files")
	daemons.Restart(f, "w1", "KILL")
	f.OutputIs("up", "w1", "exec "+task+" cat /d/w1")
	f.OutputIs("up", "w1", "run --rm -v remote:/d busybox cat /d/w1")
	if now := pluginPID(f, "w1", "rclone"); now != pid {
		f.T.Errorf("the plugin's process has changed from %d to %d", pid, now)
	}

	f.Do("m1", "run -d --name idle -v remote:/d busybox sleep 10000")
	signalPlugin(f, "m1", "rclone", "STOP") // its file systems hang too
	f.Do("m1", "rm -f idle")
	signalPlugin(f, "m1", "rclone", "CONT")

	// rclone deadlocks at its start if its state lists a mount.
	f.Inside("w2", `sed -i 's/"mounts":\[[^]]*\]/"mounts":[]/' /run/rclone/docker-plugin.state`)
	killPlugin(f, "w2", "rclone")
	f.OutputIs("up", "w2", "run --rm -v remote:/d busybox cat /d/w2")

	version := func(node string) string {
		return f.Inside(node, fmt.Sprintf("/proc/%d/exe --config /dev/null version", pluginPID(f, node, "rclone")))
	}
	before := version("w1")
	f.Do("m1", "service rm files")
	f.Eventually("all nodes have upgraded the unused plugin", func() string {
		return f.Try("m1", "plugin upgrade"+onNodes+"rclone "+hub+"/team/rclone:2").Err
	})
	for _, n := range []string{"m1", "w1", "w2"} {
		if now := version(n); !strings.Contains(before, "rclone v1.72") || !strings.Contains(now, "rclone v1.73") {
			f.T.Errorf("%s ran\n%s\nand runs\n%s", n, before, now)
		}
		f.OutputIs("up", n, "run --rm -v remote:/d busybox cat /d/"+n)
	}

	f.Refused(1, "is in use by volume remote", "m1", "plugin rm --nodes rclone")
	f.Do("m1", "plugin rm --nodes --force rclone")
	kit.Logged(f, "remote/w1", "up") // removing a plugin deletes nothing in its mounts
}

// TestManagedPluginOnOneHost has docker's commands, and a plugin that fails, hangs and returns after a power cut.
func TestManagedPluginOnOneHost(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "--daemon-arg=--insecure-registry=0.0.0.0/0", "m1")
	f.Env = []string{"DOCKER_CONFIG=" + t.TempDir()}
	f.Load("busybox", "m1")
	f.Swarm([]string{"m1"}, nil)
	kit := pluginkit.New(f)
	f.Step("installation", func(f *fleet.Fleet) { installPlugin(f, kit) })
	f.Step("use", func(f *fleet.Fleet) { usePlugin(f, kit) })
	f.Step("roles", pluginsOfLimitedClients)
	f.Step("hang", func(f *fleet.Fleet) { pluginHangs(f, kit) })
	f.Step("power cut", func(f *fleet.Fleet) { pluginAfterPowerCut(f, kit) })
	f.Refused(1, "is in use by", "m1", "plugin rm both")
	f.Do("m1", "rm -f boot")
	f.Step("power cut in an upgrade", func(f *fleet.Fleet) { pluginUpgradeIsCut(f, kit) })
	f.Step("uninstall", pluginStopsUninstall)
	f.Do("m1", "plugin rm -f both")
	hasNoPlugins(f, "m1")
}

func installPlugin(f *fleet.Fleet, kit pluginkit.Kit) {
	hub := testregistry.Start(f, func(w http.ResponseWriter, r *http.Request, next http.Handler) { next.ServeHTTP(w, r) })
	kit.Publish(f, hub+"/both", pluginkit.LogAndVolumePlugin, "v1")
	f.Do("m1", "tag busybox "+hub+"/image")
	f.Do("m1", "push "+hub+"/image")
	f.CLI = "docker"
	network := strings.Replace(pluginkit.LogPlugin, "docker.logdriver", "docker.networkdriver", 1)
	f.Refused(1, "type docker.networkdriver/1.0 are not supported", "m1", "plugin create net "+kit.Write(f.T, network, "v1"))
	f.Refused(1, "is not a plugin", "m1", "plugin install "+hub+"/image")
	f.Refused(1, "mount: [/nonexistent]", "m1", "plugin install "+hub+"/both") // and no answer
	if err := f.Call("m1", "POST", "/plugins/pull?remote="+hub+"/both", []string{}, nil); err == nil || !strings.Contains(err.Error(), "not granted") {
		f.T.Errorf("an installation without privileges: %v", err)
	}
	f.Refused(1, "bind source path does not exist: /nonexistent", "m1", "plugin install --grant-all-permissions --alias both "+hub+"/both")
	f.Do("m1", "plugin set both TOKEN=wrong shared.source="+kit.Shared)
	f.Refused(1, "exited with code 7: the token is not valid", "m1", "plugin enable both")
	f.OutputIs("both:latest false", "m1", "plugin ls --format", "{{.Name}} {{.Enabled}}")
	f.Do("m1", "plugin set both TOKEN=hunter2 args=hunter2")
	f.Do("m1", "plugin enable both")
	f.Refused(1, "disable plugin before setting", "m1", "plugin set both TOKEN=other")
}

func usePlugin(f *fleet.Fleet, kit pluginkit.Kit) {
	f.Do("m1", "system prune -af --filter label=none")
	f.OutputIs("", "m1", "ps -aq")
	f.Refused(125, "the option file is required by /bad", "m1", "run --rm --name bad --log-driver both busybox true")
	f.Do("m1", "run --name short --log-driver both:latest --log-opt file=short busybox sh -c", "seq 5000; echo end >&2")
	kit.Logged(f, "short", "stdout 1", "stdout 5000", "stderr end")
	f.Says("5000", "m1", "logs short")

	f.Do("m1", "volume create -d both data")
	f.Do("m1", "run --rm -v data:/d busybox sh -c", "echo kept >/d/file")
	f.Refused(125, "escapes", "m1", "run --rm --volume-driver both -v link:/d busybox true")
	f.Refused(125, "outside of the plugin's propagated mount", "m1", "run --rm --volume-driver both -v outside:/d busybox true")
	f.Do("m1", "volume rm link outside")

	f.Do("m1", "plugin disable both")
	f.Refused(125, "both:latest: it is disabled", "m1", "run --rm -v data:/d busybox true")
	f.Do("m1", "plugin set both TOKEN=hunter2-again")
	f.Do("m1", "plugin enable both")
	f.OutputIs("both:latest data", "m1", "volume ls --filter driver=both --format", "{{.Driver}} {{.Name}}") // from its root file system
}

func pluginsOfLimitedClients(f *fleet.Fleet) {
	op := tenant.Of(f, "m1", "op")
	f.Do("m1", "access socket --role operate "+op.Socket)
	f.Says("TOKEN=hunter2", "m1", "plugin inspect both")
	if shown := op.Do("plugin inspect both") + op.Do("plugin ls"); strings.Contains(shown, "hunter2") || !strings.Contains(shown, "TOKEN=") {
		f.T.Errorf("a limited client sees:\n%s", shown)
	}
	for _, line := range []string{"disable -f both", "rm -f both", "set both TOKEN=x", "push both", "ls --nodes", "rm --nodes both"} {
		op.Denied("admin", "plugin "+line)
	}
}

func pluginHangs(f *fleet.Fleet, kit pluginkit.Kit) {
	const uses = " -v data:/d --log-driver both --log-opt file=hang busybox "
	f.Do("m1", "run -d --name killed"+uses+"yes")
	f.Do("m1", "run -d --name removed --volume-driver both -v /anonymous"+uses+"yes")
	f.Do("m1", "run -d --name quiet"+uses+"sleep 10000")
	f.Do("m1", "create --name late"+uses+"true")
	f.Refused(1, "is in use by", "m1", "plugin disable both")
	if err := os.Remove(filepath.Join(kit.Shared, "unmounted-data")); err != nil {
		f.T.Fatal(err)
	}
	signalPlugin(f, "m1", "both", "STOP")
	_, started := command.Start(f, "m1", "start late")
	f.Do("m1", "exec quiet sh -c", "echo unread >/proc/1/fd/1")
	f.Do("m1", "kill killed")
	f.Do("m1", "rm -fv removed late")
	if r := started(); r.Exit != 1 || strings.Contains(r.Out, "within 2m") {
		f.T.Errorf("the removal has not ended a start that waits for the plugin: %+v", r)
	}
	f.OutputIs("other", "m1", "run --rm busybox echo other")
	await.Warning(f, "m1", true, "plugin both:latest: it runs, but does not answer")

	killPlugin(f, "m1", "both")
	kit.Logged(f, "hang", "stdout unread")
	await.Warning(f, "m1", false, "plugin both:latest")
	f.Do("m1", "rm -f killed quiet")
	f.Eventually("the volume is unmounted", func() string {
		if _, err := os.Stat(filepath.Join(kit.Shared, "unmounted-data")); err != nil {
			return err.Error()
		}
		return ""
	})
}

func pluginAfterPowerCut(f *fleet.Fleet, kit pluginkit.Kit) {
	f.Do("m1", "run -d --name boot --restart always -v data:/d --log-driver both --log-opt file=boot busybox sh -c", "cat /d/file; exec sleep 10000")
	kit.Logged(f, "boot", "stdout kept")
	f.Skep("machine", "kill", "m1")
	if err := os.Remove(filepath.Join(kit.Shared, "boot")); err != nil {
		f.T.Fatal(err)
	}
	f.Skep("machine", "start", "m1")
	kit.Logged(f, "boot", "stdout kept")
	if log, _ := os.ReadFile(filepath.Join(f.Root, "m1", "daemon.log")); strings.Contains(string(log), "restart failed") {
		f.T.Error("the container was started before its plugin")
	}
}

func pluginUpgradeIsCut(f *fleet.Fleet, kit pluginkit.Kit) {
	var stalled atomic.Bool
	hub := testregistry.Start(f, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodGet && !stalled.Load() {
			w = &testregistry.HalfWriter{ResponseWriter: w, Left: 1 << 20, Then: func() { stalled.Store(true); <-f.T.Context().Done() }}
		}
		next.ServeHTTP(w, r)
	})
	f.Inside("m1", "touch /run/published")
	kit.Publish(f, hub+"/both:2", pluginkit.LogAndVolumePlugin, "v2")
	f.Eventually("the layer is deleted", func() string { // until then, a pull takes it from the disk
		return f.Inside("m1", "find "+f.DataRoot("m1")+" -path '*/blobs/sha256/*' -newer /run/published 2>/dev/null; true")
	})
	upgrade := "plugin upgrade --grant-all-permissions --skip-remote-check both " + hub + "/both:2"
	runs := func(version string) {
		f.Do("m1", "plugin enable both")
		f.Do("m1", "run --rm --volume-driver both -v data:/d --log-driver both --log-opt file=upgrade busybox cat /d/file")
		kit.Logged(f, "upgrade", version+" hunter2-again m1 stdout kept")
	}
	f.Do("m1", "plugin disable both")
	_, wait := command.Start(f, "m1", upgrade)
	f.Eventually("the download has begun", func() string {
		if !stalled.Load() {
			return "the registry has sent no layer"
		}
		return ""
	})
	f.Skep("machine", "kill", "m1")
	if r := wait(); r.Exit == 0 {
		f.T.Errorf("the upgrade that was cut reports success: %s", r.Out)
	}
	f.Skep("machine", "start", "m1")
	runs("v1")
	f.Do("m1", "plugin disable both")
	f.Do("m1", upgrade)
	runs("v2")
}

func pluginStopsUninstall(f *fleet.Fleet) {
	f.Do("m1", "swarm leave --force")
	// The machine shares /usr/local with this host, so it covers the list of what may be installed there.
	said := f.Inside("m1", "[ ! -d /usr/local/lib/skep ] || mount -t tmpfs tmpfs /usr/local/lib/skep; "+fleet.SkepBin()+" uninstall 2>&1; echo exit $?")
	if !strings.Contains(said, "skep plugin disable both:latest") || !strings.Contains(said, "exit 1") {
		f.T.Errorf("uninstall beside an enabled plugin: %s", said)
	}
}
