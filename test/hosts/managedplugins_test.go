package hosts

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

// TestManagedPlugins takes a log plugin, a CSI plugin and rclone from a registry to three nodes, and uses, upgrades,
// kills and removes them there.
func TestManagedPlugins(t *testing.T) {
	t.Parallel()
	nodes := []string{"m1", "w1", "w2"}
	f := newFleet(t, append([]string{"--daemon-arg=--insecure-registry=0.0.0.0/0"}, nodes...)...)
	f.env = []string{"DOCKER_CONFIG=" + t.TempDir()}
	f.load("busybox", nodes...)
	f.swarm(nodes[:1], nodes[1:2])
	var password atomic.Pointer[string]
	password.Store(new("secret"))
	hub, kit := f.lockedRegistry(&password), f.newPluginKit()
	f.do("m1", "login -u me -p secret "+hub)
	kit.publish(f, hub+"/team/logs:1", logPlugin, "v1")
	kit.publish(f, hub+"/team/logs:2", logPlugin, "v2")
	kit.publish(f, hub+"/team/csi:1", csiPlugin, "v1")
	kit.publish(f, hub+"/team/csi:2", csiPlugin, "v2")

	f.step("logs", func(f *fleet) { logPluginOnNodes(f, kit, hub) })
	f.step("csi", func(f *fleet) { csiPluginOnNodes(f, kit, hub) })
	f.step("rclone", func(f *fleet) { rcloneOnNodes(f, kit, hub) })
	for _, n := range nodes {
		f.hasNoPlugins(n)
	}
	f.outputIs("NAME   NODE   SCOPE   REFERENCE   STATE   ERROR", "m1", "plugin ls --nodes")
}

const onNodes = " --nodes --with-registry-auth --grant-all-permissions "

func logPluginOnNodes(f *fleet, kit pluginKit, hub string) {
	const service = "service create -d --no-resolve-image --name talk --mode global --stop-signal KILL " +
		"--log-driver logs --log-opt file=talk busybox sh -c"
	const talk = "while :; do echo hello; sleep 0.2; done"
	f.refused(1, "no log driver named 'logs'", "m1", service, talk)
	f.refused(1, "mount: [/nonexistent]", "m1", "plugin install --nodes "+hub+"/team/logs:1") // and no answer
	f.refused(1, `"FIXED" is not settable`, "m1", "plugin install"+onNodes+hub+"/team/logs:1 FIXED=2")
	in := f.newInbox("m1")
	f.do("m1", "swarm update --alert-after 1s")
	f.do("m1", "alert add --no-test all "+in.url+"/all")
	f.refused(1, "w1: failed: it has exited with code 7: the token is not valid", "m1",
		"plugin install"+onNodes+"--alias logs "+hub+"/team/logs:1 TOKEN=wrong shared.source="+kit.shared)
	f.warns("m1", true, "plugin logs:latest does not work on m1, w1")
	in.await("all", "firing plugin logs:latest")
	f.says("w1: running", "m1", "plugin set --nodes logs TOKEN=right")
	f.warns("m1", false, "plugin logs:latest")

	f.do("w2", "swarm join --advertise-addr eth0 --token "+f.do("m1", "swarm join-token -q worker")+" "+f.ip("m1")+":2377")
	f.do("m1", service, talk)
	kit.logged(f, "talk", "v1 right m1 stdout hello", "v1 right w1 stdout hello", "v1 right w2 stdout hello")

	f.running("m1", "talk", 3)
	f.refused(1, "w2: waiting: plugin logs:latest is in use by container talk.", "m1", "plugin upgrade"+onNodes+"logs "+hub+"/team/logs:2")
	f.do("m1", "plugin upgrade --force"+onNodes+"logs:latest "+hub+"/team/logs:2")
	kit.logged(f, "talk", "v2 right m1 stdout hello", "v2 right w1 stdout hello", "v2 right w2 stdout hello")

	f.killPlugin("w1", "logs")
	in.await("all", "resolved plugin logs:latest")
	f.do("m1", "service rm talk")
	f.do("m1", "plugin rm --nodes --force logs")
}

func csiPluginOnNodes(f *fleet, kit pluginKit, hub string) {
	f.do("m1", "plugin install"+onNodes+"--alias shelf "+hub+"/team/csi:1 shared="+kit.shared)
	f.do("m1", "volume create --driver shelf --type mount --scope multi --sharing all data")
	f.do("m1", "service create -d --no-resolve-image --name db --mode global --stop-signal KILL --hostname {{.Node.Hostname}} "+
		"--mount type=cluster,source=data,target=/d busybox sh -c", "echo up >/d/$(hostname); exec sleep 10000")
	f.running("m1", "db", 3)
	stored := filepath.Join("csi", "csi-data", "data")
	for _, n := range []string{"m1", "w1", "w2"} {
		kit.logged(f, filepath.Join(stored, n), "up")
	}
	f.refused(1, "is in use by task", "w1", "plugin disable shelf")

	f.do("m1", "plugin upgrade --force"+onNodes+"shelf "+hub+"/team/csi:2")
	f.killPlugin("w1", "shelf")
	f.do("w1", "exec "+f.do("w1", "ps -q --filter label=com.docker.swarm.service.name=db")+" sh -c", "echo later >/d/w1")
	kit.logged(f, filepath.Join(stored, "w1"), "later")

	f.do("m1", "service rm db") // the new processes unmount what the old ones have mounted
	f.eventually("the volume is removed", func() string { return f.try("m1", "volume rm data").err })
	f.eventually("the plugin has deleted it", func() string {
		if _, err := os.Stat(filepath.Join(kit.shared, stored)); err == nil {
			return "it exists"
		}
		return ""
	})
	f.do("m1", "plugin rm --nodes shelf")
}

func rcloneOnNodes(f *fleet, own pluginKit, hub string) {
	kit := pluginKit{dir: f.t.TempDir(), shared: own.shared}
	rootfs, exported := filepath.Join(kit.dir, "rootfs"), filepath.Join(f.t.TempDir(), "fuse3.tar")
	newer := condaProgram(f.t, "rclone")
	f.run("install", "-D", built("conda/older/bin/rclone"), filepath.Join(rootfs, "rclone"))
	f.load("fuse3", "m1")
	f.do("m1", "export -o "+exported+" "+f.do("m1", "create fuse3"))
	f.run("tar", "-xf", exported, "-C", rootfs)
	f.run("mkdir", filepath.Join(kit.shared, "remote"))
	kit.publish(f, hub+"/team/rclone:1", rclonePlugin, "v1")
	f.run("install", newer, filepath.Join(rootfs, "rclone"))
	kit.publish(f, hub+"/team/rclone:2", rclonePlugin, "v2")
	for _, n := range []string{"m1", "w1", "w2"} {
		f.inside(n, "mkdir /run/rclone")
	}
	f.do("m1", "plugin install"+onNodes+"--alias rclone "+hub+"/team/rclone:1 cache=/run/rclone shared="+kit.shared, "args=-v --allow-other")
	f.do("m1", "service create -d --no-resolve-image --name files --mode global --stop-signal KILL --hostname {{.Node.Hostname}} "+
		"--mount source=remote,target=/d,volume-driver=rclone,volume-opt=remote=/shared/remote busybox sh -c",
		"echo up >/d/$(hostname); exec sleep 10000")
	for _, n := range []string{"m1", "w1", "w2"} {
		kit.logged(f, "remote/"+n, "up")
	}
	f.running("m1", "files", 3)

	pid, task := f.pluginPID("w1", "rclone"), f.do("w1", "ps -q --filter label=com.docker.swarm.service.name=files")
	f.restartDaemon("w1", "KILL")
	f.outputIs("up", "w1", "exec "+task+" cat /d/w1")
	f.outputIs("up", "w1", "run --rm -v remote:/d busybox cat /d/w1")
	if now := f.pluginPID("w1", "rclone"); now != pid {
		f.t.Errorf("the plugin's process has changed from %d to %d", pid, now)
	}

	f.do("m1", "run -d --name idle -v remote:/d busybox sleep 10000")
	f.signalPlugin("m1", "rclone", "STOP") // its file systems hang too
	f.do("m1", "rm -f idle")
	f.signalPlugin("m1", "rclone", "CONT")

	// rclone deadlocks at its start if its state lists a mount.
	f.inside("w2", `sed -i 's/"mounts":\[[^]]*\]/"mounts":[]/' /run/rclone/docker-plugin.state`)
	f.killPlugin("w2", "rclone")
	f.outputIs("up", "w2", "run --rm -v remote:/d busybox cat /d/w2")

	version := func(node string) string {
		return f.inside(node, fmt.Sprintf("/proc/%d/exe --config /dev/null version", f.pluginPID(node, "rclone")))
	}
	before := version("w1")
	f.do("m1", "service rm files")
	f.eventually("all nodes have upgraded the unused plugin", func() string {
		return f.try("m1", "plugin upgrade"+onNodes+"rclone "+hub+"/team/rclone:2").err
	})
	for _, n := range []string{"m1", "w1", "w2"} {
		if now := version(n); !strings.Contains(before, "rclone v1.72") || !strings.Contains(now, "rclone v1.73") {
			f.t.Errorf("%s ran\n%s\nand runs\n%s", n, before, now)
		}
		f.outputIs("up", n, "run --rm -v remote:/d busybox cat /d/"+n)
	}

	f.refused(1, "is in use by volume remote", "m1", "plugin rm --nodes rclone")
	f.do("m1", "plugin rm --nodes --force rclone")
	kit.logged(f, "remote/w1", "up") // removing a plugin deletes nothing in its mounts
}

// TestManagedPluginOnOneHost has docker's commands, and a plugin that fails, hangs and returns after a power cut.
func TestManagedPluginOnOneHost(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "--daemon-arg=--insecure-registry=0.0.0.0/0", "m1")
	f.env = []string{"DOCKER_CONFIG=" + t.TempDir()}
	f.load("busybox", "m1")
	f.swarm([]string{"m1"}, nil)
	kit := f.newPluginKit()
	f.step("installation", func(f *fleet) { installPlugin(f, kit) })
	f.step("use", func(f *fleet) { usePlugin(f, kit) })
	f.step("roles", pluginsOfLimitedClients)
	f.step("hang", func(f *fleet) { pluginHangs(f, kit) })
	f.step("power cut", func(f *fleet) { pluginAfterPowerCut(f, kit) })
	f.refused(1, "is in use by", "m1", "plugin rm both")
	f.do("m1", "rm -f boot")
	f.step("power cut in an upgrade", func(f *fleet) { pluginUpgradeIsCut(f, kit) })
	f.step("uninstall", pluginStopsUninstall)
	f.do("m1", "plugin rm -f both")
	f.hasNoPlugins("m1")
}

func installPlugin(f *fleet, kit pluginKit) {
	hub := f.registry(func(w http.ResponseWriter, r *http.Request, next http.Handler) { next.ServeHTTP(w, r) })
	kit.publish(f, hub+"/both", logAndVolumePlugin, "v1")
	f.do("m1", "tag busybox "+hub+"/image")
	f.do("m1", "push "+hub+"/image")
	f.cli = "docker"
	network := strings.Replace(logPlugin, "docker.logdriver", "docker.networkdriver", 1)
	f.refused(1, "type docker.networkdriver/1.0 are not supported", "m1", "plugin create net "+kit.write(f.t, network, "v1"))
	f.refused(1, "is not a plugin", "m1", "plugin install "+hub+"/image")
	f.refused(1, "mount: [/nonexistent]", "m1", "plugin install "+hub+"/both") // and no answer
	if err := f.call("m1", "POST", "/plugins/pull?remote="+hub+"/both", []string{}, nil); err == nil || !strings.Contains(err.Error(), "not granted") {
		f.t.Errorf("an installation without privileges: %v", err)
	}
	f.refused(1, "bind source path does not exist: /nonexistent", "m1", "plugin install --grant-all-permissions --alias both "+hub+"/both")
	f.do("m1", "plugin set both TOKEN=wrong shared.source="+kit.shared)
	f.refused(1, "exited with code 7: the token is not valid", "m1", "plugin enable both")
	f.outputIs("both:latest false", "m1", "plugin ls --format", "{{.Name}} {{.Enabled}}")
	f.do("m1", "plugin set both TOKEN=hunter2 args=hunter2")
	f.do("m1", "plugin enable both")
	f.refused(1, "disable plugin before setting", "m1", "plugin set both TOKEN=other")
}

func usePlugin(f *fleet, kit pluginKit) {
	f.do("m1", "system prune -af --filter label=none")
	f.outputIs("", "m1", "ps -aq")
	f.refused(125, "the option file is required by /bad", "m1", "run --rm --name bad --log-driver both busybox true")
	f.do("m1", "run --name short --log-driver both:latest --log-opt file=short busybox sh -c", "seq 5000; echo end >&2")
	kit.logged(f, "short", "stdout 1", "stdout 5000", "stderr end")
	f.says("5000", "m1", "logs short")

	f.do("m1", "volume create -d both data")
	f.do("m1", "run --rm -v data:/d busybox sh -c", "echo kept >/d/file")
	f.refused(125, "escapes", "m1", "run --rm --volume-driver both -v link:/d busybox true")
	f.refused(125, "outside of the plugin's propagated mount", "m1", "run --rm --volume-driver both -v outside:/d busybox true")
	f.do("m1", "volume rm link outside")

	f.do("m1", "plugin disable both")
	f.refused(125, "both:latest: it is disabled", "m1", "run --rm -v data:/d busybox true")
	f.do("m1", "plugin set both TOKEN=hunter2-again")
	f.do("m1", "plugin enable both")
	f.outputIs("both:latest data", "m1", "volume ls --filter driver=both --format", "{{.Driver}} {{.Name}}") // from its root file system
}

func pluginsOfLimitedClients(f *fleet) {
	op := f.tenant("m1", "op")
	f.do("m1", "access socket --role operate "+op.socket)
	f.says("TOKEN=hunter2", "m1", "plugin inspect both")
	if shown := op.do("plugin inspect both") + op.do("plugin ls"); strings.Contains(shown, "hunter2") || !strings.Contains(shown, "TOKEN=") {
		f.t.Errorf("a limited client sees:\n%s", shown)
	}
	for _, line := range []string{"disable -f both", "rm -f both", "set both TOKEN=x", "push both", "ls --nodes", "rm --nodes both"} {
		op.denied("admin", "plugin "+line)
	}
}

func pluginHangs(f *fleet, kit pluginKit) {
	const uses = " -v data:/d --log-driver both --log-opt file=hang busybox "
	f.do("m1", "run -d --name killed"+uses+"yes")
	f.do("m1", "run -d --name removed --volume-driver both -v /anonymous"+uses+"yes")
	f.do("m1", "run -d --name quiet"+uses+"sleep 10000")
	f.do("m1", "create --name late"+uses+"true")
	f.refused(1, "is in use by", "m1", "plugin disable both")
	if err := os.Remove(filepath.Join(kit.shared, "unmounted-data")); err != nil {
		f.t.Fatal(err)
	}
	f.signalPlugin("m1", "both", "STOP")
	_, started := f.begin("m1", "start late")
	f.do("m1", "exec quiet sh -c", "echo unread >/proc/1/fd/1")
	f.do("m1", "kill killed")
	f.do("m1", "rm -fv removed late")
	if r := started(); r.exit != 1 || strings.Contains(r.out, "within 2m") {
		f.t.Errorf("the removal has not ended a start that waits for the plugin: %+v", r)
	}
	f.outputIs("other", "m1", "run --rm busybox echo other")
	f.warns("m1", true, "plugin both:latest: it runs, but does not answer")

	f.killPlugin("m1", "both")
	kit.logged(f, "hang", "stdout unread")
	f.warns("m1", false, "plugin both:latest")
	f.do("m1", "rm -f killed quiet")
	f.eventually("the volume is unmounted", func() string {
		if _, err := os.Stat(filepath.Join(kit.shared, "unmounted-data")); err != nil {
			return err.Error()
		}
		return ""
	})
}

func pluginAfterPowerCut(f *fleet, kit pluginKit) {
	f.do("m1", "run -d --name boot --restart always -v data:/d --log-driver both --log-opt file=boot busybox sh -c", "cat /d/file; exec sleep 10000")
	kit.logged(f, "boot", "stdout kept")
	f.skep("machine", "kill", "m1")
	if err := os.Remove(filepath.Join(kit.shared, "boot")); err != nil {
		f.t.Fatal(err)
	}
	f.skep("machine", "start", "m1")
	kit.logged(f, "boot", "stdout kept")
	if log, _ := os.ReadFile(filepath.Join(f.root, "m1", "daemon.log")); strings.Contains(string(log), "restart failed") {
		f.t.Error("the container was started before its plugin")
	}
}

func pluginUpgradeIsCut(f *fleet, kit pluginKit) {
	var stalled atomic.Bool
	hub := f.registry(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodGet && !stalled.Load() {
			w = &halfWriter{ResponseWriter: w, left: 1 << 20, then: func() { stalled.Store(true); <-f.t.Context().Done() }}
		}
		next.ServeHTTP(w, r)
	})
	f.inside("m1", "touch /run/published")
	kit.publish(f, hub+"/both:2", logAndVolumePlugin, "v2")
	f.eventually("the layer is deleted", func() string { // until then, a pull takes it from the disk
		return f.inside("m1", "find "+f.data("m1")+" -path '*/blobs/sha256/*' -newer /run/published 2>/dev/null; true")
	})
	upgrade := "plugin upgrade --grant-all-permissions --skip-remote-check both " + hub + "/both:2"
	runs := func(version string) {
		f.do("m1", "plugin enable both")
		f.do("m1", "run --rm --volume-driver both -v data:/d --log-driver both --log-opt file=upgrade busybox cat /d/file")
		kit.logged(f, "upgrade", version+" hunter2-again m1 stdout kept")
	}
	f.do("m1", "plugin disable both")
	_, wait := f.begin("m1", upgrade)
	f.eventually("the download has begun", func() string {
		if !stalled.Load() {
			return "the registry has sent no layer"
		}
		return ""
	})
	f.skep("machine", "kill", "m1")
	if r := wait(); r.exit == 0 {
		f.t.Errorf("the upgrade that was cut reports success: %s", r.out)
	}
	f.skep("machine", "start", "m1")
	runs("v1")
	f.do("m1", "plugin disable both")
	f.do("m1", upgrade)
	runs("v2")
}

func pluginStopsUninstall(f *fleet) {
	f.do("m1", "swarm leave --force")
	// The machine shares /usr/local with this host, so it covers the list of what may be installed there.
	said := f.inside("m1", "[ ! -d /usr/local/lib/skep ] || mount -t tmpfs tmpfs /usr/local/lib/skep; "+skepBin()+" uninstall 2>&1; echo exit $?")
	if !strings.Contains(said, "skep plugin disable both:latest") || !strings.Contains(said, "exit 1") {
		f.t.Errorf("uninstall beside an enabled plugin: %s", said)
	}
}
