package httpapi

import (
	"context"
	"net/http"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Host describes this host and daemon for /version and /info. Only the settings that Refresh
// changes can change while the daemon runs.
type Host struct {
	hostinfo.Host
	// Refresh sets the settings that were reloaded. If it is nil, none can be.
	Refresh      func(*Host)
	ID           string // survives restarts
	Version      string
	GitCommit    string
	BuildTime    string
	DataRoot     string
	Labels       []string
	Experimental bool
	Debug        bool
	HTTPProxy    string
	HTTPSProxy   string
	NoProxy      string
	Insecure     []string // registries without (verified) TLS: host[:port] or CIDR
	Mirrors      []string
	AddressPools []system.NetworkAddressPool
	Containerd   string // its version
	Runc         string // its version
	Init         string // its version
	Snapshotter  string // stores the layers of containers
	// Underlay returns the kind of the swarm's underlay on this host, or "" without one. It may be
	// nil.
	Underlay func() string
	// Problems returns the problems of the host and, on a manager, of the swarm. It may be nil.
	Problems func(context.Context) []skepapi.ProblemStatus

	LogDriver       string            // default of containers
	Runtimes        map[string]string // program by name, without runc
	RuntimeArgs     map[string][]string
	DefaultRuntime  string
	SeccompProfile  string // default of containers: builtin, unconfined or a file
	NoNewPrivileges bool
}

// current returns the host with the reloaded settings.
func (h Host) current() Host {
	if h.Refresh != nil {
		h.Refresh(&h)
	}
	return h
}

// problems returns the Problems that the client of a request may see.
func (h Host) problems(r *http.Request) ([]skepapi.ProblemStatus, error) {
	if h.Problems == nil {
		return nil, nil
	}
	return access.Show(r.Context(), rightsOf(r), h.Problems(r.Context()))
}

// maxWarnings is the maximum number of problems that /info shows.
const maxWarnings = 50

// warningsOf returns problems as /info shows them.
func warningsOf(problems []skepapi.ProblemStatus) (warnings []string) {
	for i, p := range problems {
		if i == maxWarnings {
			return append(warnings, "WARNING: there are more warnings; see 'skep status' or the daemon's log")
		}
		warnings = append(warnings, "WARNING: "+p.Warning)
	}
	return warnings
}

// info returns the part of /info that describes the host and the settings of the daemon.
func (h Host) info() system.Info {
	shown := slices.Concat([]string{}, h.Labels)
	if h.Underlay != nil && h.Underlay() != "" {
		shown = append(shown, labels.Underlay+"="+h.Underlay())
	}
	devices, _ := h.Devices()
	return system.Info{
		ID:           h.ID,
		Driver:       h.Snapshotter,
		DriverStatus: [][2]string{{"driver-type", "io.containerd.snapshotter.v1"}},
		Plugins: system.PluginsInfo{
			Volume:  h.Drivers(hostinfo.Volume),
			Network: h.Drivers(hostinfo.Network),
			Log:     h.Drivers(hostinfo.Log),
		},
		MemoryLimit: true, SwapLimit: h.HasSwapLimit(), CPUCfsPeriod: true, CPUCfsQuota: true,
		CPUShares: h.HasCPUShares(), CPUSet: true, PidsLimit: true,
		IPv4Forwarding:     sysctlOn("net/ipv4/ip_forward"),
		Debug:              h.Debug,
		NFd:                openFiles(),
		NGoroutines:        runtime.NumGoroutine(),
		SystemTime:         time.Now().UTC().Format(time.RFC3339Nano),
		LoggingDriver:      h.LogDriver,
		CgroupDriver:       "cgroupfs",
		CgroupVersion:      h.CgroupVersion(),
		OomKillDisable:     !h.Unified,
		KernelVersion:      h.Kernel,
		OperatingSystem:    h.OS,
		OSVersion:          h.OSVersion,
		OSType:             runtime.GOOS,
		Architecture:       h.Machine,
		IndexServerAddress: "https://index.docker.io/v1/",
		RegistryConfig:     registryConfig(h.Insecure, h.Mirrors),
		NCPU:               h.CPUs,
		MemTotal:           h.Memory,
		DockerRootDir:      h.DataRoot,
		HTTPProxy:          h.HTTPProxy, HTTPSProxy: h.HTTPSProxy, NoProxy: h.NoProxy,
		Name:                h.Hostname,
		Labels:              shown,
		ExperimentalBuild:   h.Experimental,
		ServerVersion:       h.Version,
		Runtimes:            runtimes(h),
		DefaultRuntime:      h.DefaultRuntime,
		LiveRestoreEnabled:  true,
		ContainerdCommit:    system.Commit{ID: h.Containerd},
		RuncCommit:          system.Commit{ID: h.Runc},
		InitBinary:          "docker-init",
		InitCommit:          system.Commit{ID: h.Init},
		SecurityOptions:     securityOptions(h),
		DefaultAddressPools: h.AddressPools,
		FirewallBackend:     &system.FirewallInfo{Driver: "nftables"},
		CDISpecDirs:         orEmpty(h.CDIDirs),
		DiscoveredDevices:   devices,
	}
}

func runtimes(h Host) map[string]system.RuntimeWithStatus {
	all := map[string]system.RuntimeWithStatus{
		"runc":                  {Runtime: system.Runtime{Path: "runc"}},
		"io.containerd.runc.v2": {Runtime: system.Runtime{Path: "runc"}},
	}
	for name, program := range h.Runtimes {
		all[name] = system.RuntimeWithStatus{Runtime: system.Runtime{Path: program, Args: h.RuntimeArgs[name]}}
	}
	return all
}

// securityOptions returns the default security options of containers.
func securityOptions(h Host) []string {
	var opts []string
	if h.AppArmor {
		opts = append(opts, "name=apparmor")
	}
	opts = append(opts, "name=seccomp,profile="+h.SeccompProfile)
	if h.SELinux {
		opts = append(opts, "name=selinux")
	}
	if h.Users.Remapped() {
		opts = append(opts, "name=userns")
	}
	if h.Unified { // containers have their own cgroup namespace
		opts = append(opts, "name=cgroupns")
	}
	if h.NoNewPrivileges {
		opts = append(opts, "name=no-new-privileges")
	}
	return opts
}

// registryConfig returns the settings of registries for /info. Insecure registries are divided into
// address ranges and names; loopback is always insecure.
func registryConfig(insecure, mirrors []string) *registry.ServiceConfig {
	shown := []string{}
	for _, m := range mirrors {
		if !strings.HasSuffix(m, "/") && !strings.ContainsAny(m, "?#") {
			m += "/"
		}
		shown = append(shown, m)
	}
	cfg := &registry.ServiceConfig{
		InsecureRegistryCIDRs: []netip.Prefix{netip.MustParsePrefix("::1/128"), netip.MustParsePrefix("127.0.0.0/8")},
		IndexConfigs: map[string]*registry.IndexInfo{
			"docker.io": {Name: "docker.io", Mirrors: shown, Secure: true, Official: true},
		},
		Mirrors: shown,
	}
	for _, name := range insecure {
		if p, err := netip.ParsePrefix(name); err == nil {
			cfg.InsecureRegistryCIDRs = append(cfg.InsecureRegistryCIDRs, p)
			continue
		}
		cfg.IndexConfigs[name] = &registry.IndexInfo{Name: name, Mirrors: []string{}}
	}
	return cfg
}

func sysctlOn(path string) bool {
	b, err := os.ReadFile("/proc/sys/" + path)
	return err == nil && strings.TrimSpace(string(b)) == "1"
}

func openFiles() int {
	names, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return -1
	}
	return len(names)
}
