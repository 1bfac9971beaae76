package spec

import (
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/sys/signal"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const minMemory = 6 << 20

// Validate validates the options of a new container, except its networks and mounts, and fills in the
// defaults of its policies.
func (d Daemon) Validate(cfg *container.Config, hc *container.HostConfig) error {
	for _, check := range []func() error{
		func() error { return validateProcess(cfg) },
		func() error { return validateBounds(cfg, hc) },
		func() error { return d.validatePolicies(hc) },
		func() error { return d.validateResources(&hc.Resources) },
		func() error { return d.validateModes(hc) },
	} {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

// validateProcess validates the settings of the container's process, and normalizes the working directory.
func validateProcess(cfg *container.Config) error {
	if wd := cfg.WorkingDir; wd != "" {
		if !path.IsAbs(wd) {
			return errs.Invalidf("the working directory '%s' is invalid, it needs to be an absolute path", wd)
		}
		cfg.WorkingDir = path.Clean(wd)
	}
	for _, kv := range cfg.Env {
		if strings.HasPrefix(kv, "=") || kv == "" {
			return errs.Invalidf("invalid environment variable: %s", kv)
		}
	}
	if cfg.StopSignal != "" {
		if _, err := signal.ParseSignal(cfg.StopSignal); err != nil {
			return errs.Invalidf("%s", err)
		}
	}
	if err := labels.Parse(cfg.Labels).Err(labels.PublishSources, labels.RestartUnhealthy); err != nil {
		return err
	}
	h := cfg.Healthcheck
	if h == nil {
		return nil
	}
	for name, d := range map[string]time.Duration{"Interval": h.Interval, "Timeout": h.Timeout, "StartPeriod": h.StartPeriod, "StartInterval": h.StartInterval} {
		if d != 0 && d < container.MinimumDuration {
			return errs.Invalidf("%s in Healthcheck cannot be less than %s", name, container.MinimumDuration)
		}
	}
	if h.Retries < 0 {
		return errs.Invalidf("Retries in Healthcheck cannot be negative")
	}
	return cluster.CheckHealthTest(h)
}

func (d Daemon) validatePolicies(hc *container.HostConfig) error {
	if hc.RestartPolicy.Name == "" {
		hc.RestartPolicy.Name = container.RestartPolicyDisabled
	}
	if err := container.ValidateRestartPolicy(hc.RestartPolicy); err != nil {
		return errs.Invalidf("%s", err)
	}
	if hc.AutoRemove && !hc.RestartPolicy.IsNone() {
		return errs.Invalidf("can't create 'AutoRemove' container with restart policy")
	}
	if err := d.logConfig(&hc.LogConfig); err != nil {
		return err
	}
	if err := d.checkInit(hc); err != nil {
		return err
	}
	return d.checkRuntime(hc)
}

func (d Daemon) validateResources(r *container.Resources) error {
	if r.Memory != 0 && r.Memory < minMemory {
		return errs.Invalidf("Minimum memory limit allowed is 6MB")
	}
	if r.Memory > 0 && r.MemorySwap > 0 && r.MemorySwap < r.Memory {
		return errs.Invalidf("Minimum memoryswap limit should be larger than memory limit, see usage")
	}
	if r.Memory == 0 && r.MemorySwap > 0 {
		return errs.Invalidf("You should always set the Memory limit when using Memoryswap limit, see usage")
	}
	if r.MemoryReservation > 0 && r.Memory > 0 && r.Memory < r.MemoryReservation {
		return errs.Invalidf("Minimum memory limit can not be less than memory reservation limit, see usage")
	}
	if r.NanoCPUs > 0 && r.CPUPeriod > 0 {
		return errs.Invalidf("Conflicting options: Nano CPUs and CPU Period cannot both be set")
	}
	if r.NanoCPUs > 0 && r.CPUQuota > 0 {
		return errs.Invalidf("Conflicting options: Nano CPUs and CPU Quota cannot both be set")
	}
	if r.NanoCPUs < 0 || r.NanoCPUs > int64(d.Host.CPUs)*1e9 {
		return errs.Invalidf("range of CPUs is from 0.01 to %d.00, as there are only %d CPUs available", d.Host.CPUs, d.Host.CPUs)
	}
	if available := d.Host.OnlineCPUs; available != "" && highest(r.CpusetCpus) > highest(available) {
		return errs.Invalidf("Requested CPUs are not available - requested %s, available: %s", r.CpusetCpus, available)
	}
	if available := d.Host.MemoryNodes; available != "" && highest(r.CpusetMems) > highest(available) {
		return errs.Invalidf("Requested memory nodes are not available - requested %s, available: %s", r.CpusetMems, available)
	}
	if r.CPUCount != 0 || r.CPUPercent != 0 {
		return errs.Invalidf("linux does not support a CPU count or percent: use --cpus")
	}
	if r.IOMaximumBandwidth != 0 || r.IOMaximumIOps != 0 {
		return errs.Invalidf("Invalid QoS settings: linux does not support Maximum IO Bandwidth or Maximum IO IOps")
	}
	if err := validateDevices(r.DeviceRequests); err != nil {
		return err
	}
	for _, u := range r.Ulimits {
		if u.Soft > u.Hard && u.Hard != -1 { // -1 is unlimited
			return errs.Invalidf("ulimit soft limit must be less than or equal to hard limit: %d > %d", u.Soft, u.Hard)
		}
		if _, ok := rlimitOf[u.Name]; !ok {
			return errs.Invalidf("invalid ulimit type: %s", u.Name)
		}
	}
	return nil
}

func (d Daemon) validateModes(hc *container.HostConfig) error {
	switch {
	case !hc.UsernsMode.Valid():
		return errs.Invalidf("invalid userns mode: %q", hc.UsernsMode)
	case !hc.PidMode.Valid():
		return errs.Invalidf("invalid PID mode: %s", hc.PidMode)
	case !hc.UTSMode.Valid():
		return errs.Invalidf("invalid UTS mode: %s", hc.UTSMode)
	case !hc.IpcMode.Valid():
		return errs.Invalidf("invalid IPC mode: %s", hc.IpcMode)
	case !hc.CgroupnsMode.Valid():
		return errs.Invalidf("invalid cgroup namespace mode: %v", hc.CgroupnsMode)
	case !hc.Isolation.IsDefault():
		return errs.Invalidf("invalid isolation (%s): linux does not support %s isolation", hc.Isolation, hc.Isolation)
	case len(hc.StorageOpt) > 0:
		return errs.Invalidf("--storage-opt is not supported by the storage driver %s", d.Snapshotter)
	case hasEmptyKey(hc.Annotations):
		return errs.Invalidf("invalid Annotations: the empty string is not permitted as an annotation key")
	case hc.Cgroup != "":
		return errs.NotImplementedf("a shared cgroup (--cgroup) is not built yet")
	}
	if err := d.validateUsers(hc); err != nil {
		return err
	}
	for name := range hc.Sysctls {
		if strings.HasPrefix(name, "net.") && hc.NetworkMode.IsHost() {
			return errs.Invalidf("sysctl '%s' not allowed in host network namespace", name)
		}
	}
	sec, err := d.security(hc)
	if err == nil && sec.invalid != "" {
		return errs.Invalidf("invalid --security-opt 2: %q", sec.invalid)
	}
	return err
}

// HasUserNamespace reports whether a container has its own user namespace.
func (d Daemon) HasUserNamespace(hc *container.HostConfig) bool {
	return d.Host.Users.Remapped() && !hc.UsernsMode.IsHost()
}

// validateUsers returns an error for options that need the host's user namespace.
func (d Daemon) validateUsers(hc *container.HostConfig) error {
	net := hc.NetworkMode
	switch {
	case !d.HasUserNamespace(hc):
	case hc.Privileged:
		return errs.Invalidf("privileged mode is incompatible with user namespaces.  You must run the container in the host namespace when running privileged mode")
	case net.IsHost():
		return errs.Invalidf("cannot share the host's network namespace when user namespaces are enabled")
	case hc.PidMode.IsHost():
		return errs.Invalidf("cannot share the host PID namespace when user namespaces are enabled")
	case hc.PidMode.IsContainer() && !(net.IsContainer() && net.ConnectedContainer() == hc.PidMode.Container()),
		hc.IpcMode.IsContainer() && !(net.IsContainer() && net.ConnectedContainer() == hc.IpcMode.Container()):
		return errs.Invalidf("when user namespaces are enabled, a container shares the PID or IPC namespace of another only together with its network (--network container:NAME)")
	}
	return nil
}

func hasEmptyKey(m map[string]string) bool {
	_, ok := m[""]
	return ok
}

// security has the parsed options of --security-opt.
type security struct {
	seccomp       string   // "", "unconfined" or a profile
	appArmor      string   // "", "unconfined" or the name of a profile
	labels        []string // SELinux's options
	noNewPrivs    bool
	openSysPaths  bool
	writableCgrps bool
	invalid       string // an option that only existing containers may have, because skep 1.0.0 accepted it
}

// parseSecurity parses a container's options. s has the defaults.
func parseSecurity(opts []string, s security) (_ security, err error) {
	for _, opt := range opts {
		k, v, ok := strings.Cut(opt, "=")
		if !ok {
			k, v, ok = strings.Cut(opt, ":")
		}
		switch {
		case k == "no-new-privileges":
			s.noNewPrivs = true
			if ok {
				if s.noNewPrivs, err = strconv.ParseBool(v); err != nil {
					return s, errs.Invalidf("invalid --security-opt 2: %q", opt)
				}
			}
		case k == "seccomp" && ok:
			s.seccomp = v
		case k == "systempaths" && v == "unconfined":
			s.openSysPaths = true
		case k == "writable-cgroups":
			s.writableCgrps = true
			if ok {
				if s.writableCgrps, err = strconv.ParseBool(v); err != nil {
					s.invalid = opt
				}
			}
		case k == "apparmor":
			s.appArmor = v
		case k == "label":
			s.labels = append(s.labels, v)
		default:
			return s, errs.Invalidf("invalid --security-opt 2: %q", opt)
		}
	}
	return s, nil
}
