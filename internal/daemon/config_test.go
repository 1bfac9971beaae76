package daemon

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/telemetry/health"
)

// configured loads a configuration from flags, the environment and the content of a file.
func configured(t *testing.T, args []string, env map[string]string, file string) (Config, error) {
	t.Helper()
	c := Default()
	c.ConfigFile = filepath.Join(t.TempDir(), "daemon.json")
	if file != "" {
		if err := os.WriteFile(c.ConfigFile, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	fs := pflag.NewFlagSet("daemon", pflag.ContinueOnError)
	fs.SetOutput(io.Discard)
	addFlags(fs, &c)
	if err := fs.Parse(args); err != nil {
		return c, err
	}
	err := load(fs, &c, func(k string) string { return env[k] })
	return c, err
}

func TestFlagBeatsEnvironmentBeatsFile(t *testing.T) {
	file := `{"data-root": "/file", "mtu": 1400, "debug": true, "hosts": ["unix:///file.sock"],
		"default-address-pools": [{"base": "10.9.0.0/16", "size": 24}], "log-opts": {"max-size": "1m"},
		"default-ulimits": {"nofile": {"Name": "nofile", "Soft": 10, "Hard": 20}}, "proxies": {"http-proxy": "http://p"},
		"insecure-registries": ["10.0.0.0/8", "reg:5000"], "iptables": true, "init": true, "features": {"x": true}}`
	env := map[string]string{"SKEP_DAEMON_DATA_ROOT": "/env", "SKEP_DAEMON_EXEC_ROOT": "/env-exec"}
	c, err := configured(t, []string{"--label", "c=flag", "--exec-root=/flag-exec", "--live-restore", "--storage-driver", "overlay2"}, env, file)
	if err != nil {
		t.Fatal(err)
	}
	got := []any{c.DataRoot, c.ExecRoot, c.Labels, c.MTU, c.Debug, c.Hosts, c.AddressPools[0].Base, c.AddressPools[0].Size,
		c.LogOpts["max-size"], c.Ulimits["nofile"].Soft, c.HTTPProxy, c.Insecure, c.Init}
	want := []any{"/env", "/flag-exec", []string{"c=flag"}, 1400, true, []string{"unix:///file.sock"}, netip.MustParsePrefix("10.9.0.0/16"), 24,
		"1m", int64(10), "http://p", []string{"10.0.0.0/8", "reg:5000"}, true}
	if diff := cmp.Diff(want, got, cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })); diff != "" {
		t.Error(diff)
	}
	var names []string
	for _, n := range c.notices {
		names = append(names, n.setting)
	}
	if diff := cmp.Diff([]string{"features", "live-restore"}, names); diff != "" {
		t.Error(diff)
	}
}

func TestInvalidSettings(t *testing.T) {
	for _, c := range []struct {
		args []string
		file string
		err  string
	}{
		{[]string{"--nosuch"}, "", "unknown flag: --nosuch"},
		{nil, `{"nosuch": 1}`, "the following directives don't match any configuration option: nosuch"},
		{nil, `{"mtu": "x"}`, "mtu: invalid argument"},
		{nil, `[`, "unexpected end of JSON input"},
		{nil, "{\n\"mtu\": 1400,\n}\n", "daemon.json: line 3: invalid character '}'"},
		{nil, `{"labels": ["x y"], "mtu": 1400}`, `daemon.json: labels: bad attribute format: x y (KEY=VALUE is expected)`},
		{nil, `{"log-level": "loud"}`, "daemon.json: log-level: invalid logging level"},
		{nil, `{"apparmor-profile": "x"}`, "daemon.json: apparmor-profile=x is not supported: containers without a profile"},
		{[]string{"--default-ipc-mode", "host"}, "", `IPC mode "host" is not supported as default value; use "shareable" or "private"`},
		{[]string{"--default-cgroupns-mode", "x"}, "", `invalid default cgroup namespace (x): use "host" or "private"`},
		{[]string{"--default-runtime", "crun"}, "", "specified default runtime 'crun' does not exist"},
		{[]string{"--add-runtime", "runc=/x"}, "", "runtime name 'runc' is reserved"},
		{nil, `{"runtimes": {"x": {"path": "/x", "runtimeType": "y"}}}`, "x: cannot configure both path and runtimeType"},
		{nil, `{"runtimes": {"x": {"runtimeType": "io.containerd.runsc.v1"}}, "default-runtime": "x"}`, "specified default runtime 'x' does not exist"},
		{[]string{"--default-network-opt", "overlay=encrypted="}, "", "networks would not be encrypted"},
		{[]string{"--data-root", "here"}, "", "must be absolute"},
		{[]string{"--log-level", "loud"}, "", "invalid logging level: loud"},
		{[]string{"--log-driver", "awslogs"}, "", "the log driver 'awslogs' is not built yet: it needs the AWS SDK"},
		{[]string{"--log-driver", "syslog", "--log-opt", "syslog-facility=x"}, "", "invalid syslog facility"},
		{[]string{"--label", "x"}, "", "bad attribute format: x"},
		{[]string{"--default-address-pool", "base=10.0.0.0/8,size=4"}, "", "size must lie between"},
		{[]string{"--default-address-pool", "base=10.0.0.0/8,colour=4"}, "", "unexpected key 'colour'"},
		{[]string{"--tlsverify"}, "", "TLS needs --tlscert and --tlskey"},
		{[]string{"--config-file", "/nosuch/daemon.json"}, "", "no such file"},
		{[]string{"--registry-mirror", "mirror"}, "", `invalid mirror: "mirror"`},
		{[]string{"--registry-mirror", "mirror:5000"}, "", `invalid mirror: "mirror:5000"`},
		{nil, `{"registry-mirrors": ["https://mirror", "https:///path"]}`, `invalid mirror: "https:///path"`},
		{nil, `{"registry-mirrors": ["http://[::1"]}`, `invalid mirror: "http://[::1"`},
	} {
		_, err := configured(t, c.args, nil, c.file)
		if err == nil || !strings.Contains(err.Error(), c.err) {
			t.Errorf("%v %s: got %v, want %q", c.args, c.file, err, c.err)
		}
	}
}

// TestMirrorsOfEarlierBuilds: images can be pulled with a mirror that dockerd refuses. They come from
// the mirror or, if it cannot be used, from the registry.
func TestMirrorsOfEarlierBuilds(t *testing.T) {
	for _, m := range []string{"http://mirror:5000", "https://mirror/", "https://mirror/cache/hub", "https://user:word@mirror", "https://mirror?a=b#c", "ftp://mirror"} {
		if _, err := configured(t, []string{"--registry-mirror", m}, nil, ""); err != nil {
			t.Errorf("%s: %v", m, err)
		}
	}
}

// TestSettingsOfEarlierBuilds checks that settings which dockerd or an earlier skep accepted still start
// the daemon, and that the ignored ones are reported.
func TestSettingsOfEarlierBuilds(t *testing.T) {
	file := `{"graph": "/old", "exec-opts": ["native.cgroupdriver=systemd"], "storage-driver": "btrfs", "storage-opts": ["overlay2.size=9G"],
		"ip-forward": false, "api-cors-header": "*", "oom-score-adjust": -500, "cluster-store-opts": {"a": "b"}, "labels": ["c=file"], "mtu": 1400,
		"default-network-opts": {"overlay": {"com.docker.network.driver.mtu": "1400"}}, "log-level": "warning", "cri-containerd": false,
		"runtimes": {"nvidia": {"path": "sh", "runtimeArgs": ["-c", "echo \"it's $*\"", "x"]}, "crun": {"runtimeType": "io.containerd.runc.v2", "options": {"BinaryName": "/bin/crun"}},
		"gvisor": {"runtimeType": "io.containerd.runsc.v1"}}, "default-runtime": "nvidia"}`
	c, err := configured(t, []string{"--label", "c=flag"}, nil, file)
	if err != nil {
		t.Fatal(err)
	}
	if c.DataRoot != "/old" || c.Forwarding || c.Labels[0] != "c=flag" || len(c.Labels) != 1 || c.MTU != 1400 || c.Runtimes["crun"] != "/bin/crun" {
		t.Errorf("%+v", c)
	}
	var unmet []string
	for _, n := range c.notices {
		if n.unmet {
			unmet = append(unmet, n.setting)
		}
	}
	slices.Sort(unmet)
	if diff := cmp.Diff([]string{"api-cors-header=*", "default network option overlay=com.docker.network.driver.mtu=1400", "exec-opts=native.cgroupdriver=systemd",
		"labels in the configuration file", "oom-score-adjust=-500", "runtime gvisor", "storage-driver=btrfs", "storage-opts=overlay2.size=9G"}, unmet); diff != "" {
		t.Error(diff)
	}
	board := health.New(slog.New(slog.DiscardHandler))
	c.logNotices(slog.New(slog.DiscardHandler), board)
	if shown := strings.Join(board.Warnings(), "\n"); !strings.Contains(shown, "WARNING: the setting storage-driver=btrfs has no effect: layers are stored") {
		t.Errorf("info shows:\n%s", shown)
	}

	// The program of nvidia is a script that puts its arguments before the others.
	c.DataRoot = t.TempDir()
	all, err := c.programs()
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(all["nvidia"], "--root", "/a b").CombinedOutput(); err != nil || string(out) != "it's --root /a b\n" {
		t.Errorf("%q, %v", out, err)
	}
}

// TestClientVerification checks that clients are verified as in dockerd, and that unverified clients are
// only accepted at addresses that the operator has set.
func TestClientVerification(t *testing.T) {
	for _, c := range []struct {
		args            string
		verified, local bool
	}{
		{"--tlscacert=/ca", false, false},
		{"--tls", false, false},
		{"--tls --tlscacert=/ca", true, true},
		{"--tlsverify --tlscacert=/ca", true, true},
		{"--tls --tlscacert=/ca --tlsverify=false", false, true},
		{"--tls --tlsverify=false", false, true},
		{"--tls --host=tcp://127.0.0.1:1", false, false},
		{"--tls --tlscacert=/ca --host=tcp://127.0.0.1:1", true, false},
	} {
		got, err := configured(t, append(strings.Fields(c.args), "--tlscert=/cert", "--tlskey=/key"), nil, "")
		if err != nil || got.TLSVerify != c.verified || got.localTLS != c.local {
			t.Errorf("%s: verified %v, at %s %v, %v", c.args, got.TLSVerify, localTLSAddr, got.localTLS, err)
		}
	}
}

// TestNamedConfigFileMustExist checks that a configuration file must exist if it is named, by a flag or in
// the environment.
func TestNamedConfigFileMustExist(t *testing.T) {
	_, err := configured(t, nil, map[string]string{"SKEP_DAEMON_CONFIG_FILE": "/nosuch/daemon.json"}, "")
	if err == nil || !strings.Contains(err.Error(), "no such file") {
		t.Errorf("missing config file: got %v, want no such file", err)
	}
}

// TestRelativePathsAreResolved checks that a runtime is looked up in PATH, and that a cgroup parent is
// relative to the root cgroup.
func TestRelativePathsAreResolved(t *testing.T) {
	runc := filepath.Join(t.TempDir(), "runc")
	if err := os.WriteFile(runc, nil, 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", filepath.Dir(runc))
	c, err := configured(t, []string{"--cgroup-parent=test", "--add-runtime=x=runc", "--data-root", t.TempDir()}, nil, "")
	if err != nil {
		t.Fatal(err)
	}
	if c.CgroupParent != "/test" {
		t.Errorf("cgroup parent %q", c.CgroupParent)
	}
	if all, err := c.programs(); err != nil || all["x"] != runc {
		t.Errorf("runtimes %v, %v", all, err)
	}
}

func TestDefaultsFollowTheExecRoot(t *testing.T) {
	c, err := configured(t, []string{"--exec-root", "/x"}, nil, "")
	if err != nil {
		t.Fatal(err)
	}
	if c.Hosts[0] != "unix:///x/skep.sock" || c.PidFile != "/x/skep.pid" {
		t.Errorf("hosts %v, pid file %s", c.Hosts, c.PidFile)
	}
}

func TestStaleSocketIsReplacedAndALiveOneIsNot(t *testing.T) {
	path := filepath.Join(t.TempDir(), "sub", "s.sock")
	log := slog.New(slog.DiscardHandler)
	l, err := listenUnix(path, "docker", log)
	if err != nil {
		t.Fatal(err)
	}
	if st, err := os.Stat(path); err != nil || st.Mode().Perm() != 0o660 {
		t.Errorf("mode %v, %v", st.Mode(), err)
	}
	if _, err := listenUnix(path, "docker", log); err == nil || !strings.Contains(err.Error(), "another process serves") {
		t.Errorf("second daemon: %v", err)
	}
	l.(socketFile).Listener.Close() // like the socket of a killed daemon
	again, err := listenUnix(path, "docker", log)
	if err != nil {
		t.Fatalf("stale socket: %v", err)
	}
	// Another engine has replaced the socket, so it must not be removed.
	if err := os.Rename(path, path+".old"); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	again.Close()
	if _, err := os.Stat(path); err != nil {
		t.Errorf("another process's socket was removed: %v", err)
	}
	if _, err := listenUnix(path, "no-such-group", log); err == nil {
		t.Error("a group that does not exist was accepted")
	}
}

func TestShownProxy(t *testing.T) {
	t.Setenv("HTTP_PROXY", "http://user:secret@proxy:80")
	for said, want := range map[string]string{"": "http://xxxxx:xxxxx@proxy:80", "http://mine": "http://mine"} {
		if got := shownProxy(said, "HTTP_PROXY", "http_proxy"); got != want {
			t.Errorf("%q is shown as %q, want %q", said, got, want)
		}
	}
}

func TestDuplicateHost(t *testing.T) {
	host := "unix://" + filepath.Join(t.TempDir(), "s.sock")
	ls, err := listen(&Config{Hosts: []string{host, host}, Group: "docker", DockerSocket: "never"}, slog.New(slog.DiscardHandler))
	if err != nil || len(ls) != 1 {
		t.Fatalf("%d listeners, %v", len(ls), err)
	}
	closeAll(ls)
}

func TestPidFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "skep.pid")
	for _, old := range []string{"", "garbage", "999999999", strconv.Itoa(os.Getppid())} { // the parent process is not a daemon
		if err := os.WriteFile(path, []byte(old), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := writePid(path); err != nil {
			t.Errorf("after %q: %v", old, err)
		}
		if raw, _ := os.ReadFile(path); string(raw) != strconv.Itoa(os.Getpid()) {
			t.Errorf("after %q the file holds %q", old, raw)
		}
	}
}

func TestPidFileOfARunningDaemonStays(t *testing.T) {
	path := filepath.Join(t.TempDir(), "skep.pid")
	other := exec.CommandContext(t.Context(), "sleep", "1000")
	other.Args[0] = "/usr/bin/skepd" // as systemd starts it
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = other.Wait() })
	pid := strconv.Itoa(other.Process.Pid)
	// The kernel sets the command line a moment after Start has returned.
	for cmdline := []byte{}; len(cmdline) == 0; {
		var err error
		if cmdline, err = os.ReadFile("/proc/" + pid + "/cmdline"); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(path, []byte(pid), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := writePid(path); err == nil {
		t.Error("the file was overwritten")
	}
}

// The daemon notifies systemd's watchdog as long as the engine responds.
func TestWatchdog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "notify")
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", "40000")
	ctx, cancel := context.WithCancel(t.Context())
	answers := 0
	done := make(chan error)
	go func() {
		done <- feedWatchdog(ctx, func(context.Context) {
			if answers++; answers == 3 { // it hangs
				<-ctx.Done()
			}
		})
	}()
	buf := make([]byte, 64)
	for range 2 {
		if n, err := l.Read(buf); err != nil || string(buf[:n]) != "WATCHDOG=1" {
			t.Fatalf("got %q, %v", buf[:n], err)
		}
	}
	l.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
	if n, err := l.Read(buf); err == nil {
		t.Errorf("a hung daemon sent %q to the watchdog, want nothing", buf[:n])
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func FuzzConfigFile(f *testing.F) {
	f.Add(`{"hosts": ["x"], "log-opts": {"a": {"b": [1, null]}}}`)
	f.Fuzz(func(t *testing.T, text string) {
		configured(t, nil, nil, text)
	})
}

func TestInvalidFlagIsNotBlamedOnTheFile(t *testing.T) {
	if _, err := configured(t, []string{"--label", "x"}, nil, `{"mtu": 1400}`); err == nil || strings.Contains(err.Error(), "daemon.json") {
		t.Error(err)
	}
}

func TestEmptySeccompProfileIsTheBuiltinOne(t *testing.T) {
	if c, err := configured(t, []string{"--seccomp-profile="}, nil, ""); err != nil || c.SeccompProfile != "builtin" {
		t.Errorf("%q, %v", c.SeccompProfile, err)
	}
}

func TestCDICanBeTurnedOff(t *testing.T) {
	for _, c := range []struct {
		args []string
		file string
		dirs int
	}{
		{nil, `{"cdi-spec-dirs": []}`, 0},
		{nil, `{"cdi-spec-dirs": ["/x"], "features": {"cdi": false}}`, 0},
		{[]string{"--cdi-spec-dir="}, "", 0},
		{[]string{"--feature", "cdi=false"}, "", 0},
		{nil, `{"features": {"cdi": true}}`, 2},
	} {
		if got, err := configured(t, c.args, nil, c.file); err != nil || len(got.CDIDirs) != c.dirs || len(got.notices) > 0 {
			t.Errorf("%v %s: directories %q, notices %v, %v", c.args, c.file, got.CDIDirs, got.notices, err)
		}
	}
}

func TestASocketWithoutAGroupIsPrivate(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := listenUnix(path, rootOnly, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if st, err := os.Stat(path); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("the socket is %v, %v", st, err)
	}
}
