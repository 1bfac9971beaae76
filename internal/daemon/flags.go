package daemon

import (
	"errors"
	"log/slog"
	"net/netip"
	"strings"

	"github.com/docker/go-units"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// addFlags defines the daemon's flags on fs, bound to c.
func addFlags(fs *pflag.FlagSet, c *Config) {
	fs.StringArrayVarP(&c.Hosts, "host", "H", nil,
		"Daemon socket(s) to serve the API on: unix://PATH, tcp://ADDR:PORT, fd:// (default: skep.sock in --exec-root)")
	fs.StringVarP(&c.Group, "group", "G", c.Group, "Group that owns the unix sockets")
	fs.StringVar(&c.DockerSocket, "docker-socket", c.DockerSocket, "Serve "+dockerSocket+" too: auto (where no other engine does), always, never")
	fs.StringVar(&c.DataRoot, "data-root", c.DataRoot, "Directory for images, volumes, containers and the state of the swarm")
	fs.StringVar(&c.ExecRoot, "exec-root", c.ExecRoot, "Directory for sockets and other files that are needed until the next boot")
	fs.StringVarP(&c.PidFile, "pidfile", "p", "", "File to write the daemon's process ID to")
	fs.StringVar(&c.ConfigFile, "config-file", c.ConfigFile, "Configuration file (JSON)")
	fs.BoolVarP(&c.Debug, "debug", "D", false, "Log debug messages")
	fs.StringVarP(&c.LogLevel, "log-level", "l", c.LogLevel, "Least severe messages to log: debug, info, warn, error")
	fs.StringVar(&c.LogFormat, "log-format", c.LogFormat, "Format of the daemon's log: text, json")
	fs.StringArrayVar(&c.AuthZ, "authorization-plugin", nil, "Authorization plugins, which must allow each request")
	fs.StringArrayVar(&c.Labels, "label", nil, "Labels of this engine (KEY=VALUE), for constraints")
	fs.StringArrayVar(&c.Insecure, "insecure-registry", nil, "Registries to reach without verified TLS (HOST[:PORT] or CIDR)")
	fs.StringArrayVar(&c.Mirrors, "registry-mirror", nil, "Mirrors to ask for Docker Hub's images first")
	fs.Var(listOf(&c.AddressPools, parsePool), "default-address-pool",
		"Pool for the subnets of networks, as base=CIDR,size=N (default: 172.17.0.0/16 to 172.31.0.0/16, then 192.168.0.0/16 in /20s)")
	fs.Var(textOf(&c.BridgeIP, netip.ParsePrefix), "bip", "Address and subnet of the default bridge, as CIDR (default: a free subnet of the address pools)")
	fs.StringVarP(&c.Bridge, "bridge", "b", "", "Existing bridge to use for the default network; 'none' for no default network")
	fs.IntVar(&c.MTU, "mtu", 0, "MTU of bridge networks (0: that of the default route, up to 1500)")
	fs.Var(textOf(&c.FixedCIDR, netip.ParsePrefix), "fixed-cidr", "Part of the default bridge's subnet from which containers get addresses (CIDR)")
	fs.Var(textOf(&c.Gateway, netip.ParseAddr), "default-gateway", "Default gateway of containers on the default bridge (default: the host)")
	fs.Var(textOf(&c.Gateway6, netip.ParseAddr), "default-gateway-v6", "IPv6 default gateway of containers on the default bridge (default: the host)")
	fs.BoolVar(&c.DirectRouting, "allow-direct-routing", false, "Let other hosts reach published ports at the containers' own addresses too")
	fs.StringVar(&c.AcceptMark, "bridge-accept-fwmark", "", "Accept packets with this firewall mark (MARK[/MASK]) at every port of containers")
	fs.BoolVar(&c.IPv6, "ipv6", false, "Enable IPv6 on the default bridge")
	fs.Var(textOf(&c.BridgeIP6, netip.ParsePrefix), "bip6", "IPv6 address and subnet of the default bridge (CIDR)")
	fs.Var(textOf(&c.FixedCIDR6, netip.ParsePrefix), "fixed-cidr-v6", "Part of the default bridge's IPv6 subnet from which containers get addresses (CIDR)")
	fs.BoolVar(&c.Forwarding, "ip-forward", c.Forwarding, "Enable IP forwarding on the host, which containers need to reach other hosts")
	fs.BoolVar(&c.ICC, "icc", c.ICC, "Let containers on the default bridge reach each other")
	fs.BoolVar(&c.Masquerade, "ip-masq", c.Masquerade, "Masquerade outgoing traffic of containers on the default bridge")
	fs.BoolVar(&c.Rules, "iptables", c.Rules, "Write firewall rules. If false, the daemon relays published ports itself, and masquerading and the protection of overlay networks are up to you")
	fs.BoolVar(&c.Rules6, "ip6tables", c.Rules6, "Write firewall rules for IPv6 too")
	fs.Var(textOf(&c.PublishIP, netip.ParseAddr), "ip", "Host address at which the default bridge's ports are published (default 0.0.0.0)")
	fs.Var(listOf(&c.HostGateway, netip.ParseAddr), "host-gateway-ip", "Addresses for 'host-gateway' in --add-host (default: the default bridge's address)")
	fs.Var(&optValue{&c.NetworkOpts, c.parseNetworkOpt}, "default-network-opt", "Default options of new networks (DRIVER=OPTION=VALUE)")
	fs.Var(listOf(&c.DNS, netip.ParseAddr), "dns", "DNS servers for containers (default: the host's)")
	fs.StringArrayVar(&c.DNSOptions, "dns-opt", nil, "DNS options for containers (default: the host's)")
	fs.StringArrayVar(&c.DNSSearch, "dns-search", nil, "DNS search domains for containers (default: the host's)")
	fs.BoolVar(&c.TLS, "tls", false, "Serve tcp:// with TLS; without --host also on localhost:2376. Implied by --tlsverify")
	fs.BoolVar(&c.TLSVerify, "tlsverify", false, "Serve tcp:// with TLS and verify client certificates (default with --tls and --tlscacert: true)")
	fs.StringVar(&c.TLSCA, "tlscacert", "", "CA certificates to verify clients with")
	fs.StringVar(&c.TLSCert, "tlscert", "", "TLS certificate file")
	fs.StringVar(&c.TLSKey, "tlskey", "", "TLS key file")
	fs.StringVar(&c.Containerd, "containerd", "", "Socket of an existing containerd to use for images and layers (default: the built-in one)")
	fs.StringVar(&c.ContainerdNamespace, "containerd-namespace", c.ContainerdNamespace, "containerd namespace to use")
	fs.StringVar(&c.CgroupParent, "cgroup-parent", "", "Parent cgroup of all containers (default /skep)")
	fs.StringVar(&c.LogDriver, "log-driver", c.LogDriver, "Default log driver of containers")
	fs.StringToStringVar(&c.LogOpts, "log-opt", nil, "Default log driver options of containers")
	fs.Var(textOf(&c.KeptLogs, units.RAMInBytes), "kept-logs-size",
		"Space for the logs of tasks whose containers are removed; 0 keeps none (default: 5% of the disk, at most 1g)")
	fs.IntVar(&c.ReclaimThreshold, "reclaim-threshold", c.ReclaimThreshold,
		"Percentage of the disk above which build cache and the swarm's unneeded images are removed; 0 for never")
	fs.Var(&ulimitValue{&c.Ulimits}, "default-ulimit", "Default ulimits of containers (NAME=SOFT[:HARD])")
	fs.BoolVar(&c.Init, "init", false, "Run an init in containers by default, to forward signals and reap processes")
	fs.Var(textOf(&c.ShmSize, units.RAMInBytes), "default-shm-size", "Default size of /dev/shm in containers (default 64m)")
	fs.StringVar(&c.IPCMode, "default-ipc-mode", "", "Default IPC mode of containers: shareable, private (default private)")
	fs.StringVar(&c.CgroupnsMode, "default-cgroupns-mode", "", "Default cgroup namespace of containers: host, private (default: host with cgroup v1, private with v2)")
	fs.IntVar(&c.StopTimeout, "default-stop-timeout", c.StopTimeout, "Default number of seconds that containers have to stop before they are killed")
	fs.IntVar(&c.ShutdownTimeout, "shutdown-timeout", c.ShutdownTimeout, "Seconds that containers have to stop when the host shuts down, at least 75; negative for a day. systemd ends the host after 30 minutes unless reboot.target and poweroff.target have a longer JobTimeoutSec. Containers keep running when only the daemon stops")
	fs.StringVar(&c.SeccompProfile, "seccomp-profile", c.SeccompProfile, "Default seccomp profile of containers: a file, builtin, unconfined")
	fs.BoolVar(&c.SELinux, "selinux-enabled", false, "Confine containers with SELinux if the host has it")
	fs.BoolVar(&c.NoNewPrivileges, "no-new-privileges", false, "Set no-new-privileges for containers by default")
	fs.StringVar(&c.UsernsRemap, "userns-remap", "", "Map users of containers to the subordinate ids of USER[:GROUP] or 'default' in /etc/subuid and /etc/subgid")
	fs.StringToStringVar(&c.Runtimes, "add-runtime", nil, "Additional OCI runtime (NAME=PATH)")
	fs.StringVar(&c.Runtime, "default-runtime", c.Runtime, "Default runtime of containers")
	fs.IntVar(&c.Downloads, "max-concurrent-downloads", c.Downloads, "Number of layers that one pull downloads at once")
	fs.StringArrayVar(&c.CDIDirs, "cdi-spec-dir", c.CDIDirs, "Directories with CDI specifications, for --device and --gpus")
	fs.StringArrayVar(&c.Generic, "node-generic-resource", nil, "Generic resources that services can reserve on this node (KIND=NUMBER, or KIND=NAME for each)")
	fs.StringVar(&c.DefaultAdvertiseAddr, "swarm-default-advertise-addr", "", "Address or interface that is advertised to the other nodes of a swarm")
	fs.StringVar(&c.MetricsAddr, "metrics-addr", "", "Address to serve Prometheus metrics on (HOST:PORT)")
	fs.BoolVar(&c.Experimental, "experimental", false, "Show experimental features")
	fs.StringVar(&c.HTTPProxy, "http-proxy", "", "HTTP proxy for the daemon's own requests")
	fs.StringVar(&c.HTTPSProxy, "https-proxy", "", "HTTPS proxy for the daemon's own requests")
	fs.StringVar(&c.NoProxy, "no-proxy", "", "Hosts to reach without a proxy")
	fs.Bool("validate", false, "Check the configuration and exit")
	fs.BoolP("version", "v", false, "Print version information and quit")
	addUnsupported(fs)
}

// addUnsupported defines dockerd's flags that are ignored or refused.
func addUnsupported(fs *pflag.FlagSet) {
	for _, o := range settings {
		if o.support == works || o.flag == "" {
			continue
		}
		f := fs.VarPF(&unsupportedValue{}, o.flag, shorthand[o.flag], "Accepted for compatibility with dockerd: "+o.note)
		f.Hidden = true
		if o.bool {
			f.NoOptDefVal = "true"
		}
	}
}

// shorthand contains the short names of these flags.
var shorthand = map[string]string{"storage-driver": "s", "restart": "r"}

// load completes parsed flags with the environment and then the configuration file, and records in c which
// settings have no effect. A setting that is refused is an error, wherever it comes from.
func load(fs *pflag.FlagSet, c *Config, getenv func(string) string) (err error) {
	onCommandLine := map[string]bool{}
	fs.Visit(func(f *pflag.Flag) { onCommandLine[f.Name] = true })
	flagName := func(s setting) string { return "--" + s.flag }
	if err := checkRefused(fs, flagName); err != nil {
		return err
	}
	fs.VisitAll(func(f *pflag.Flag) {
		name := "SKEP_DAEMON_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
		if v := getenv(name); v != "" && !f.Changed && err == nil {
			if e := setAll(fs, f.Name, []string{v}); e != nil {
				err = errs.Invalidf("%s: %v", name, e)
			}
		}
	})
	if err != nil {
		return err
	}
	if err := checkRefused(fs, flagName); err != nil { // again, for the values from the environment
		return err
	}
	if err := loadFile(fs, onCommandLine, c); err != nil {
		return err
	}
	for _, s := range settings {
		if s.flag == "" || !fs.Changed(s.flag) {
			continue
		}
		if s.flag == "feature" && c.applyFeatures(fs.Lookup(s.flag).Value.(*unsupportedValue).values) {
			continue // all features have taken effect, so there is no notice
		}
		switch s.support {
		case idle:
			c.notices = append(c.notices, notice{setting: s.name(), note: s.note})
		case ignored:
			for _, v := range fs.Lookup(s.flag).Value.(*unsupportedValue).values {
				if s.unmet(v) {
					c.notices = append(c.notices, notice{setting: s.name() + "=" + v, note: s.note, unmet: true})
				}
			}
		}
	}
	c.anyClient = fs.Changed("tlsverify") && !c.TLSVerify
	return c.Validate()
}

// checkRefused returns an error if a refused setting is used. nameOf returns the name of a setting
// where it was set: as a flag or as a key of the file.
func checkRefused(fs *pflag.FlagSet, nameOf func(setting) string) error {
	var failures []error
	for _, s := range settings {
		if s.support != refused {
			continue
		}
		for _, v := range fs.Lookup(s.flag).Value.(*unsupportedValue).values {
			if s.unmet(v) {
				failures = append(failures, errs.NotImplementedf("%s=%s is not supported: %s", nameOf(s), v, s.note))
			}
		}
	}
	return errors.Join(failures...)
}

func setAll(flags *pflag.FlagSet, name string, values []string) error {
	for _, v := range values {
		if err := flags.Set(name, v); err != nil {
			return err
		}
	}
	return nil
}

// logNotices logs which settings have no effect. Those whose effect is missing are also shown in
// `info`.
func (c *Config) logNotices(log *slog.Logger, board *health.Board) {
	unmet := map[string]string{}
	for _, n := range c.notices {
		if n.unmet {
			unmet[n.setting] = n.note
		} else {
			log.Info("setting has no effect", "setting", n.setting, "why", n.note)
		}
	}
	if err := checkLabels(c.labels()); err != nil { // do not refuse to start, since earlier versions accepted them
		log.Warn("a label of the daemon has no effect", "err", err)
	}
	board.Replace(health.Setting, unmet)
	for _, addr := range c.unverifiedAddrs {
		missing := "TLS"
		if c.TLS {
			missing = "--tlsverify"
		}
		board.Set(health.OpenAPI, addr, missing)
	}
}
