package daemon

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/node/hostinfo"
)

// support describes how a setting is handled.
type support int

const (
	works   support = iota // it has the same effect as in dockerd
	idle                   // accepted and logged: skep always behaves so, or the setting has no meaning
	ignored                // accepted with a warning, which info also has: its effect is missing
	refused                // the daemon does not start: without the setting's effect, containers or the API would be less secure
)

func (f support) String() string { return [...]string{"works", "idle", "ignored", "refused"}[f] }

// setting is a flag of dockerd, a key of daemon.json, or both.
type setting struct {
	flag    string   // "" if only the file has it
	key     string   // name in the file; "" if it is the same as the flag's
	old     string   // a former name in the file
	support support  //
	allowed []string // values of an ignored or refused setting that match what skep does anyway
	bool    bool     // the flag needs no value; only for settings without a field in Config
	// reloads is set if SIGHUP is enough for a change to take effect.
	reloads bool
	// note completes the flag's usage, or explains why the setting is not followed. It is in
	// the log, in errors and in the reference.
	note string
}

// name returns the setting's name in the file.
func (s setting) name() string {
	if s.key != "" {
		return s.key
	}
	return s.flag
}

// inFile reports whether the setting can be in the file. Flags about the configuration itself
// cannot.
func (s setting) inFile() bool {
	return !slices.Contains([]string{"config-file", "validate", "version"}, s.flag)
}

// unmet reports whether a value has an effect in dockerd that is missing here.
func (s setting) unmet(value string) bool {
	return s.support >= ignored && value != "" && !slices.Contains(s.allowed, value)
}

// settings has every flag and key of dockerd and of skep daemon. docs/reference/daemon.md is
// generated from it, and a test sets each one, so that none is silently dropped.
var settings = []setting{
	{flag: "add-runtime", reloads: true, key: "runtimes",
		note: "the program must accept runc's command line; entries with a `runtimeType` other than `io.containerd.runc.v2` are ignored"},
	{flag: "allow-direct-routing"},
	{flag: "allow-nondistributable-artifacts", support: idle, note: "dockerd ignores it too"},
	{flag: "api-cors-header", support: ignored, note: "requests from web pages of other origins are refused"},
	{flag: "apparmor-profile", support: refused, note: "containers without a profile of their own run under docker-default"},
	{flag: "authorization-plugin", reloads: true, key: "authorization-plugins", note: "a request is refused while one of them does not answer"},
	{flag: "bip"},
	{flag: "bip6"},
	{flag: "bridge"},
	{flag: "bridge-accept-fwmark"},
	{flag: "cdi-spec-dir", key: "cdi-spec-dirs"},
	{flag: "cgroup-parent"},
	{flag: "cluster-advertise", support: idle, note: "a swarm needs no external store"},
	{flag: "cluster-store", support: idle, note: "a swarm needs no external store"},
	{flag: "cluster-store-opt", key: "cluster-store-opts", support: idle, note: "a swarm needs no external store"},
	{flag: "config-file"},
	{flag: "containerd"},
	{flag: "containerd-namespace"},
	{flag: "containerd-plugins-namespace", key: "containerd-plugin-namespace", support: idle, note: "plugins use the namespace of containers"},
	{flag: "cpu-rt-period", support: ignored, allowed: []string{"0"}, note: "real-time CPU time is not distributed among containers"},
	{flag: "cpu-rt-runtime", support: ignored, allowed: []string{"0"}, note: "real-time CPU time is not distributed among containers"},
	{flag: "cri-containerd", support: ignored, allowed: []string{"false"}, bool: true, note: "the built-in containerd has no CRI socket"},
	{flag: "data-root", old: "graph"},
	{flag: "debug", reloads: true},
	{flag: "default-address-pool", key: "default-address-pools"},
	{flag: "default-cgroupns-mode"},
	{flag: "default-gateway"},
	{flag: "default-gateway-v6"},
	{flag: "default-ipc-mode"},
	{flag: "default-network-opt", key: "default-network-opts",
		note: "only for the bridge driver; options of other drivers are ignored, and `encrypted` is refused"},
	{flag: "default-runtime"},
	{flag: "default-shm-size"},
	{flag: "default-stop-timeout"},
	{flag: "default-ulimit", key: "default-ulimits"},
	{flag: "deprecated-key-path", support: idle, note: "dockerd ignores it too"},
	{flag: "dns"},
	{flag: "dns-opt", key: "dns-opts"},
	{flag: "dns-search"},
	{flag: "docker-socket", note: "dockerd has no such setting"},
	{flag: "exec-opt", key: "exec-opts", support: ignored, allowed: []string{"native.cgroupdriver=cgroupfs"},
		note: "the daemon manages the cgroups of containers itself, not through systemd"},
	{flag: "exec-root"},
	{flag: "experimental"},
	{flag: "extension-dir", key: "extension-dirs", support: ignored, note: "skep has no extensions"},
	{flag: "feature", key: "features", support: idle, note: "only `cdi=false` has an effect: it turns CDI off. The containerd image store is always on"},
	{flag: "firewall-backend", support: ignored, allowed: []string{"nftables"}, note: "the rules are always nftables rules, in separate tables"},
	{flag: "fixed-cidr"},
	{flag: "fixed-cidr-v6"},
	{flag: "group"},
	{flag: "host", key: "hosts"},
	{flag: "host-gateway-ip", key: "host-gateway-ips"},
	{flag: "http-proxy"},
	{flag: "https-proxy"},
	{flag: "icc"},
	{flag: "init"},
	{flag: "init-path", support: idle, note: "skep contains its own init"},
	{flag: "insecure-registry", reloads: true, key: "insecure-registries"},
	{flag: "ip"},
	{flag: "ip-forward"},
	{flag: "ip-forward-no-drop", support: idle, bool: true, note: "the policy of the host's FORWARD chain is never changed"},
	{flag: "ip-masq"},
	{flag: "ip6tables"},
	{flag: "iptables"},
	{flag: "ipv6"},
	{flag: "kept-logs-size", note: "dockerd has no such setting; see [disks](../operate/disks.md)"},
	{flag: "label", reloads: true, key: "labels"},
	{flag: "live-restore", support: idle, bool: true, note: "containers always keep running while the daemon is down, also in a swarm"},
	{flag: "log-driver", note: "available: " + strings.Join(hostinfo.Drivers(hostinfo.Log), ", ") + ", none"},
	{flag: "log-format"},
	{flag: "log-level", reloads: true},
	{flag: "log-opt", key: "log-opts"},
	{flag: "max-concurrent-downloads"},
	{flag: "max-concurrent-uploads", support: idle, note: "containerd decides how many layers are pushed at once"},
	{flag: "max-download-attempts", support: idle, note: "a download resumes where it stopped, and fails after five attempts in a row that bring no data"},
	{flag: "metrics-addr", note: "see [metrics](metrics.md)"},
	{flag: "mtu"},
	{flag: "network-control-plane-mtu", support: idle, note: "hosts exchange network state over TCP"},
	{flag: "network-diagnostic-port", support: ignored, allowed: []string{"0"}, note: "skep has no diagnostic server; use `skep network doctor`"},
	{flag: "no-new-privileges"},
	{flag: "no-proxy"},
	{flag: "node-generic-resource", key: "node-generic-resources"},
	{flag: "nri-opts", support: refused, allowed: []string{"enable=false"},
		note: "NRI plugins are not supported, so a container that one would reject or restrict would run"},
	{flag: "oom-score-adjust", support: ignored, note: "set OOMScoreAdjust= in the systemd unit of the daemon"},
	{flag: "pidfile"},
	{flag: "raw-logs", support: idle, bool: true, note: "the log always has full timestamps and no colours"},
	{flag: "reclaim-threshold", note: "dockerd has no such setting; see [disks](../operate/disks.md)"},
	{flag: "registry-mirror", reloads: true, key: "registry-mirrors"},
	{flag: "restart", support: ignored, allowed: []string{"true"}, bool: true, note: "use the restart policies of containers"},
	{flag: "rootless", support: refused, allowed: []string{"false"}, bool: true, note: "the daemon needs root"},
	{flag: "runtime", support: idle, note: "use --add-runtime to add a runtime and --default-runtime to select one"},
	{flag: "seccomp-profile"},
	{flag: "selinux-enabled", note: "`RUN` steps of builds have no SELinux labels"},
	{flag: "shutdown-timeout", reloads: true},
	{flag: "storage-driver", support: ignored, allowed: []string{"overlay2", "overlayfs"}, note: "layers are stored by containerd's overlayfs snapshotter"},
	{flag: "storage-opt", key: "storage-opts", support: ignored, allowed: []string{"overlay2.override_kernel_check=true"},
		note: "layers are stored by containerd's overlayfs snapshotter, which has no options"},
	{flag: "swarm-default-advertise-addr"},
	{flag: "swarm-default-data-path-addr", support: idle, note: "use --data-path-addr of `swarm init` and `swarm join`"},
	{flag: "tls"},
	{flag: "tlscacert"},
	{flag: "tlscert"},
	{flag: "tlskey"},
	{flag: "tlsverify"},
	{flag: "userland-proxy", support: idle, bool: true, note: "published ports need no proxy process, also on loopback"},
	{flag: "userland-proxy-path", support: idle, note: "published ports need no proxy process, also on loopback"},
	{flag: "userns-remap", note: "needs Linux 6.3; `RUN` steps of builds are not remapped"},
	{flag: "validate"},
	{flag: "version"},

	{key: "builder", support: idle, note: "BuildKit limits the build cache by the size of the disk"},
	{key: "disable-legacy-registry", support: idle, note: "registries with version 1 of the API are never used"},
	{key: "min-api-version", support: idle, note: "clients from API version 1.24 on are accepted"},
	{key: "swarm-raft-election-tick", support: idle, note: "managers set the timing of Raft themselves"},
	{key: "swarm-raft-heartbeat-tick", support: idle, note: "managers set the timing of Raft themselves"},
}

// settingOf finds a setting by its name in the file or, as in dockerd, by the flag's name.
func settingOf(key string) (setting, bool) {
	i := slices.IndexFunc(settings, func(s setting) bool { return s.name() == key || s.flag == key || s.old == key })
	if i < 0 || key == "" {
		return setting{}, false
	}
	return settings[i], true
}

// notice describes a setting that is accepted and has no effect.
type notice struct {
	setting string // the name where it was set, with the value if that matters
	note    string
	unmet   bool // the effect is missing; otherwise skep always behaves so, or the setting has no meaning
}
