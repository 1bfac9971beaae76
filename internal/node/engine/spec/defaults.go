package spec

import (
	"fmt"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/profiles/seccomp"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/errs"
)

// Defaults are the daemon's defaults for options of containers. If a field is zero, Docker's default is
// used.
type Defaults struct {
	ShmSize         int64                  // 64 MB
	IPC             container.IpcMode      // private
	Cgroupns        container.CgroupnsMode // host with cgroups v1, private with v2
	StopTimeout     *int                   // 10 seconds
	Network         string                 // bridge
	Seccomp         string                 // a profile's text, or "unconfined"; if empty, the built-in profile
	NoNewPrivileges bool
	Runtime         string // "runc"
	// Ulimits apply where a container does not set its own.
	Ulimits []*container.Ulimit
	// Init runs the command below an init.
	Init bool
	// RotateLogs limits the logs of the driver json-file that have no max-size.
	RotateLogs bool
}

const (
	defaultShm     = 64 << 20
	defaultStop    = 10
	defaultRuntime = "runc"
	unconfined     = "unconfined"
)

// Validate returns an error for an invalid seccomp profile.
func (d Defaults) Validate() error {
	if d.Seccomp == "" || d.Seccomp == unconfined {
		return nil
	}
	empty := &specs.Spec{Process: &specs.Process{Capabilities: &specs.LinuxCapabilities{}}, Linux: &specs.Linux{}}
	if _, err := seccomp.LoadProfile(d.Seccomp, empty); err != nil {
		return fmt.Errorf("default seccomp profile: %w", err)
	}
	return nil
}

// FillIn fills in the defaults that a container keeps. Those that are used only at its start or stop
// (seccomp, privileges, stop timeout) follow the daemon's current configuration.
func (d Daemon) FillIn(hc *container.HostConfig) {
	if hc.ShmSize == 0 {
		if hc.ShmSize = d.Defaults.ShmSize; hc.ShmSize == 0 {
			hc.ShmSize = defaultShm
		}
	}
	if hc.IpcMode.IsEmpty() {
		if hc.IpcMode = d.Defaults.IPC; hc.IpcMode == "" {
			hc.IpcMode = container.IPCModePrivate
		}
	}
	if hc.CgroupnsMode.IsEmpty() {
		switch {
		case !d.Host.Unified && (hc.Privileged || d.Defaults.Cgroupns == ""):
			hc.CgroupnsMode = container.CgroupnsModeHost
		case d.Defaults.Cgroupns == "":
			hc.CgroupnsMode = container.CgroupnsModePrivate
		default:
			hc.CgroupnsMode = d.Defaults.Cgroupns
		}
	}
	if hc.PidsLimit != nil && *hc.PidsLimit <= 0 {
		hc.PidsLimit = nil
	}
	if hc.Memory > 0 && hc.MemorySwap == 0 {
		hc.MemorySwap = 2 * hc.Memory // memory and swap together
	}
}

// StopTimeout returns the seconds between a container's stop signal and KILL.
func (d Daemon) StopTimeout(cfg *container.Config) int {
	switch {
	case cfg.StopTimeout != nil:
		return *cfg.StopTimeout
	case d.Defaults.StopTimeout != nil:
		return *d.Defaults.StopTimeout
	}
	return defaultStop
}

// security returns a container's security options, with the daemon's defaults.
func (d Daemon) security(hc *container.HostConfig) (security, error) {
	sec, err := parseSecurity(hc.SecurityOpt, security{noNewPrivs: d.Defaults.NoNewPrivileges})
	if err != nil {
		return sec, err
	}
	return sec, d.checkAppArmor(sec.appArmor)
}

// setSeccomp sets the filter of system calls. A privileged container has only a filter that it names.
func (d Daemon) setSeccomp(s *specs.Spec, privileged bool, sec security) (err error) {
	profile := sec.seccomp
	if profile == "" && !privileged {
		profile = d.Defaults.Seccomp
	}
	switch {
	case profile == unconfined || profile == "" && privileged:
		return nil
	case profile == "" || profile == "builtin":
		s.Linux.Seccomp, err = seccomp.GetDefaultProfile(s)
		return err
	}
	if s.Linux.Seccomp, err = seccomp.LoadProfile(profile, s); err != nil {
		return errs.Invalidf("%s", err)
	}
	return nil
}

// checkRuntime fills in the default runtime, and returns an error for an unknown one.
func (d Daemon) checkRuntime(hc *container.HostConfig) error {
	if hc.Runtime == "" {
		if hc.Runtime = d.Defaults.Runtime; hc.Runtime == "" {
			hc.Runtime = defaultRuntime
		}
	}
	_, err := d.Runtime(hc)
	return err
}

// Runtime returns the path of a container's OCI runtime.
func (d Daemon) Runtime(hc *container.HostConfig) (string, error) {
	switch hc.Runtime {
	case "", defaultRuntime, "io.containerd.runc.v2":
		return d.Runc, nil
	}
	if d.Runtimes != nil {
		switch program, ok := d.Runtimes()[hc.Runtime]; {
		case program == defaultRuntime: // an alias of the embedded one
			return d.Runc, nil
		case ok:
			return program, nil
		}
	}
	return "", errs.Invalidf("unknown or invalid runtime name: %s", hc.Runtime)
}
