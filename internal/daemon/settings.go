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
	fine    []string // values of an ignored or refused setting that match what skep does anyway
	bool    bool     // the flag needs no value; only for settings without a field in Config
	// reloads is set if SIGHUP is enough for a change to take effect.
	reloads bool
	// why completes the flag's usage, or explains why the setting is not followed. It is in
	// the log, in errors and in the reference.
	why string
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
	return s.support >= ignored && value != "" && !slices.Contains(s.fine, value)
}

// settings has every flag and key of dockerd and of skep daemon. docs/reference/daemon.md is
// generated from it, and a test sets each one, so that none is silently dropped.
var settings = []setting{
	{flag: "add-runtime", reloads: true, key: "runtimes", why: "the program must accept runc's command line; entries with a `runtimeType` other than `io.containerd.runc.v2` are ignored"},
	{flag: "allow-direct-routing"},
	{flag: "allow-nondistributable-artifacts", support: idle, why: "dockerd ignores it too"},
	{flag: "api-cors-header", support: ignored, why: "requests from web pages of other origins are refused"},
	{flag: "apparmor-profile", support: refused, why: "containers without a profile of their own run under docker-default"},
	{flag: "authorization-plugin", reloads: true, key: "authorization-plugins", why: "a request is refused while one of them does not answer"},
	{flag: "bip"},
	{flag: "bip6"},
	{flag: "bridge"},
	{flag: "bridge-accept-fwmark"},
	{flag: "cdi-spec-dir", key: "cdi-spec-dirs"},
	{flag: "cgroup-parent"},
	{flag: "cluster-advertise", support: idle, why: "a swarm needs no external store"},
	{flag: "cluster-store", support: idle, why: "a swarm needs no external store"},
	{flag: "cluster-store-opt", key: "cluster-store-opts", support: idle, why: "a swarm needs no external store"},
	{flag: "config-file"},
	{flag: "containerd"},
	{flag: "containerd-namespace"},
	{flag: "containerd-plugins-namespace", key: "containerd-plugin-namespace", support: idle, why: "plugins use the namespace of containers"},
	{flag: "cpu-rt-period", support: ignored, fine: []string{"0"}, why: "real-time CPU time is not distributed among containers"},
	{flag: "cpu-rt-runtime", support: ignored, fine: []string{"0"}, why: "real-time CPU time is not distributed among containers"},
	{flag: "cri-containerd", support: ignored, fine: []string{"false"}, bool: true, why: "the built-in containerd has no CRI socket"},
	{flag: "data-root", old: "graph"},
	{flag: "debug", reloads: true},
	{flag: "default-address-pool", key: "default-address-pools"},
	{flag: "default-cgroupns-mode"},
	{flag: "default-gateway"},
	{flag: "default-gateway-v6"},
	{flag: "default-ipc-mode"},
	{flag: "default-network-opt", key: "default-network-opts", why: "only for the bridge driver; options of other drivers are ignored, and `encrypted` is refused"},
	{flag: "default-runtime"},
	{flag: "default-shm-size"},
	{flag: "default-stop-timeout"},
	{flag: "default-ulimit", key: "default-ulimits"},
	{flag: "deprecated-key-path", support: idle, why: "dockerd ignores it too"},
	{flag: "dns"},
	{flag: "dns-opt", key: "dns-opts"},
	{flag: "dns-search"},
	{flag: "docker-socket", why: "dockerd has no such setting"},
	{flag: "exec-opt", key: "exec-opts", support: ignored, fine: []string{"native.cgroupdriver=cgroupfs"}, why: "the daemon manages the cgroups of containers itself, not through systemd"},
	{flag: "exec-root"},
	{flag: "experimental"},
	{flag: "extension-dir", key: "extension-dirs", support: ignored, why: "skep has no extensions"},
	{flag: "feature", key: "features", support: idle, why: "only `cdi=false` has an effect: it turns CDI off. The containerd image store is always on"},
	{flag: "firewall-backend", support: ignored, fine: []string{"nftables"}, why: "the rules are always nftables rules, in separate tables"},
	{flag: "fixed-cidr"},
	{flag: "fixed-cidr-v6"},
	{flag: "group"},
	{flag: "host", key: "hosts"},
	{flag: "host-gateway-ip", key: "host-gateway-ips"},
	{flag: "http-proxy"},
	{flag: "https-proxy"},
	{flag: "icc"},
	{flag: "init"},
	{flag: "init-path", support: idle, why: "skep contains its own init"},
	{flag: "insecure-registry", reloads: true, key: "insecure-registries"},
	{flag: "ip"},
	{flag: "ip-forward"},
	{flag: "ip-forward-no-drop", support: idle, bool: true, why: "the policy of the host's FORWARD chain is never changed"},
	{flag: "ip-masq"},
	{flag: "ip6tables"},
	{flag: "iptables"},
	{flag: "ipv6"},
	{flag: "kept-logs-size", why: "dockerd has no such setting; see [disks](../disks.md)"},
	{flag: "label", reloads: true, key: "labels"},
	{flag: "live-restore", support: idle, bool: true, why: "containers always keep running while the daemon is down, also in a swarm"},
	{flag: "log-driver", why: "available: " + strings.Join(hostinfo.Drivers(hostinfo.Log), ", ") + ", none"},
	{flag: "log-format"},
	{flag: "log-level", reloads: true},
	{flag: "log-opt", key: "log-opts"},
	{flag: "max-concurrent-downloads"},
	{flag: "max-concurrent-uploads", support: idle, why: "containerd decides how many layers are pushed at once"},
	{flag: "max-download-attempts", support: idle, why: "a download resumes where it stopped, and fails after five attempts in a row that bring no data"},
	{flag: "metrics-addr", why: "see [metrics](metrics.md)"},
	{flag: "mtu"},
	{flag: "network-control-plane-mtu", support: idle, why: "hosts exchange network state over TCP"},
	{flag: "network-diagnostic-port", support: ignored, fine: []string{"0"}, why: "skep has no diagnostic server; use `skep network doctor`"},
	{flag: "no-new-privileges"},
	{flag: "no-proxy"},
	{flag: "node-generic-resource", key: "node-generic-resources"},
	{flag: "nri-opts", support: refused, fine: []string{"enable=false"}, why: "NRI plugins are not supported, so a container that one would reject or restrict would run"},
	{flag: "oom-score-adjust", support: ignored, why: "set OOMScoreAdjust= in the systemd unit of the daemon"},
	{flag: "pidfile"},
	{flag: "raw-logs", support: idle, bool: true, why: "the log always has full timestamps and no colours"},
	{flag: "reclaim-threshold", why: "dockerd has no such setting; see [disks](../disks.md)"},
	{flag: "registry-mirror", reloads: true, key: "registry-mirrors"},
	{flag: "restart", support: ignored, fine: []string{"true"}, bool: true, why: "use the restart policies of containers"},
	{flag: "rootless", support: refused, fine: []string{"false"}, bool: true, why: "the daemon needs root"},
	{flag: "runtime", support: idle, why: "use --add-runtime to add a runtime and --default-runtime to select one"},
	{flag: "seccomp-profile"},
	{flag: "selinux-enabled", why: "`RUN` steps of builds have no SELinux labels"},
	{flag: "shutdown-timeout", reloads: true},
	{flag: "storage-driver", support: ignored, fine: []string{"overlay2", "overlayfs"}, why: "layers are stored by containerd's overlayfs snapshotter"},
	{flag: "storage-opt", key: "storage-opts", support: ignored, fine: []string{"overlay2.override_kernel_check=true"}, why: "layers are stored by containerd's overlayfs snapshotter, which has no options"},
	{flag: "swarm-default-advertise-addr"},
	{flag: "swarm-default-data-path-addr", support: idle, why: "use --data-path-addr of `swarm init` and `swarm join`"},
	{flag: "tls"},
	{flag: "tlscacert"},
	{flag: "tlscert"},
	{flag: "tlskey"},
	{flag: "tlsverify"},
	{flag: "userland-proxy", support: idle, bool: true, why: "published ports need no proxy process, also on loopback"},
	{flag: "userland-proxy-path", support: idle, why: "published ports need no proxy process, also on loopback"},
	{flag: "userns-remap", why: "needs Linux 6.3; `RUN` steps of builds are not remapped"},
	{flag: "validate"},
	{flag: "version"},

	{key: "builder", support: idle, why: "BuildKit limits the build cache by the size of the disk"},
	{key: "disable-legacy-registry", support: idle, why: "registries with version 1 of the API are never used"},
	{key: "min-api-version", support: idle, why: "clients from API version 1.24 on are accepted"},
	{key: "swarm-raft-election-tick", support: idle, why: "managers set the timing of Raft themselves"},
	{key: "swarm-raft-heartbeat-tick", support: idle, why: "managers set the timing of Raft themselves"},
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
	why     string
	unmet   bool // the effect is missing; otherwise skep always behaves so, or the setting has no meaning
}
