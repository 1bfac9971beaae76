package spec

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
)

const defaultPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// defaultCaps are the default capabilities of containers, as in Docker.
var defaultCaps = []string{
	"CAP_AUDIT_WRITE", "CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL", "CAP_MKNOD",
	"CAP_NET_BIND_SERVICE", "CAP_NET_RAW", "CAP_SETFCAP", "CAP_SETGID", "CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_CHROOT",
}

var maskedPaths, readonlyPaths = confine.MaskedPaths(), confine.ReadonlyPaths()

// maskedWithSysfs returns a function that lists maskedPaths and the thermal_throttle counters in the sysfs at
// sys. The counters reveal the load of other containers (GHSA-6fw5-f8r9-fgfm).
func maskedWithSysfs(sys string) func() []string {
	return sync.OnceValue(func() []string {
		counters, _ := filepath.Glob(filepath.Join(sys, "devices/system/cpu/cpu*/thermal_throttle"))
		return slices.Concat(maskedPaths, counters)
	})
}

// defaultMasked returns the default of MaskedPaths.
var defaultMasked = maskedWithSysfs("/sys")

// taskOOMMargin is the least distance between the default OOM scores of tasks and the gateway: a tenth of the memory.
const taskOOMMargin = 100

// oomScore returns a container's oom_score_adj. A daemon that may not set a score below its own cannot protect the
// gateway, so it raises the default of tasks instead.
func (d Daemon) oomScore(rec record.Record) int {
	score, lowest := rec.HostConfig.OomScoreAdj, d.Host.OOMScore
	if d.Host.RaisesLimits() {
		return score
	}
	if rec.Swarm && score == 0 {
		lowest = min(lowest+taskOOMMargin, maxOOMScore)
	}
	return max(score, lowest)
}

// Process returns the configuration of a container's first process. The notices are as New's.
func (d Daemon) Process(rec record.Record, user specs.User, home string) (_ *specs.Process, notices []string, err error) {
	cfg, hc := rec.Config, rec.HostConfig
	sec, err := d.security(hc)
	if err != nil {
		return nil, nil, err
	}
	user.Umask = hc.Umask
	p := &specs.Process{
		Terminal:        cfg.Tty,
		User:            user,
		Args:            d.args(rec),
		Env:             env(rec, home, cfg.Tty),
		Cwd:             cfg.WorkingDir,
		NoNewPrivileges: sec.noNewPrivs,
		SelinuxLabel:    rec.ProcessLabel,
	}
	p.Capabilities, notices = d.Capabilities(hc, user.UID)
	score := d.oomScore(rec)
	if hc.OomScoreAdj != 0 && score != hc.OomScoreAdj {
		notices = append(notices, fmt.Sprintf("OOM score raised to the daemon's own, %d", score))
	}
	p.OOMScoreAdj = &score
	if p.ApparmorProfile, err = d.appArmor(sec.appArmor, hc.Privileged); err != nil {
		return nil, nil, err
	}
	if p.Cwd == "" {
		p.Cwd = "/"
	}
	if cfg.Tty && (hc.ConsoleSize[0] > 0 || hc.ConsoleSize[1] > 0) {
		p.ConsoleSize = &specs.Box{Height: hc.ConsoleSize[0], Width: hc.ConsoleSize[1]}
	}
	for _, u := range d.Ulimits(hc) {
		soft, hard, clamped, err := d.clampLimit(u.Name, uint64(u.Soft), uint64(u.Hard))
		if err != nil {
			return nil, nil, err
		}
		if clamped {
			notices = append(notices, fmt.Sprintf("ulimit %s cut down to what this host allows, %d", u, hard))
		}
		p.Rlimits = append(p.Rlimits, specs.POSIXRlimit{Type: "RLIMIT_" + strings.ToUpper(u.Name), Soft: soft, Hard: hard})
	}
	return p, notices, nil
}

// Ulimits returns a container's ulimits, with the daemon's defaults for those that it does not set.
func (d Daemon) Ulimits(hc *container.HostConfig) []*container.Ulimit {
	limits := slices.Clone(hc.Ulimits)
	for _, u := range d.Defaults.Ulimits {
		if !slices.ContainsFunc(limits, func(have *container.Ulimit) bool { return have.Name == u.Name }) {
			limits = append(limits, u)
		}
	}
	return limits
}

// hasInit reports whether the container's command runs below skep's init. The PID namespace of the host or of
// another container already has an init.
func (d Daemon) hasInit(hc *container.HostConfig) bool {
	if !hc.PidMode.IsPrivate() {
		return false
	}
	if hc.Init != nil {
		return *hc.Init
	}
	return d.Defaults.Init
}

// ErrNoInit is returned for a container that needs an init if the daemon has none.
var ErrNoInit = errs.NotImplementedf("--init: this build of skep has no init that runs in containers; install tini-static (Debian's package tini) and restart the daemon, or build skep with CGO_ENABLED=0")

func (d Daemon) checkInit(hc *container.HostConfig) error {
	if d.Init == "" && d.hasInit(hc) {
		return ErrNoInit
	}
	return nil
}

// args returns the arguments of the container's first process. The init is added only here: the record, and
// so inspect, keeps the container's own command.
func (d Daemon) args(rec record.Record) []string {
	args := append([]string{rec.Path}, rec.Args...)
	if d.hasInit(rec.HostConfig) {
		args = append([]string{initPath, "--"}, args...)
	}
	return args
}

// env returns the environment: PATH, HOSTNAME and HOME as Docker sets them, changed by the container's.
func env(rec record.Record, home string, tty bool) []string {
	base := []string{defaultPath}
	if rec.Config.Hostname != "" {
		base = append(base, "HOSTNAME="+rec.Config.Hostname)
	}
	if tty {
		base = append(base, "TERM=xterm")
	}
	all := SetEnv(base, rec.Config.Env)
	if !slices.ContainsFunc(all, func(kv string) bool { return strings.HasPrefix(kv, "HOME=") }) && home != "" {
		all = append(all, "HOME="+home)
	}
	return all
}

// SetEnv returns base, changed by the variables in set. A name without "=" removes the variable.
func SetEnv(base, set []string) []string {
	return slices.DeleteFunc(MergeEnv(base, set), func(kv string) bool { return !strings.Contains(kv, "=") })
}

// MergeEnv returns the variables of a, replaced by those of b with the same name.
func MergeEnv(a, b []string) []string {
	out := []string{}
	at := map[string]int{}
	for _, kv := range slices.Concat(a, b) {
		k, _, _ := strings.Cut(kv, "=")
		if i, ok := at[k]; ok {
			out[i] = kv
			continue
		}
		at[k] = len(out)
		out = append(out, kv)
	}
	return out
}

// Capabilities returns the capabilities after --cap-add, --cap-drop and --privileged, without those that
// the daemon does not have itself. For users other than root they are only in the bounding set. The
// notices, which are logged when the container starts, name added capabilities that the daemon lacks.
func (d Daemon) Capabilities(hc *container.HostConfig, uid uint32) (_ *specs.LinuxCapabilities, notices []string) {
	set := map[string]bool{}
	for _, c := range defaultCaps {
		set[c] = true
	}
	addAll := func() {
		for c := range d.Host.Capabilities {
			set[c] = true
		}
	}
	if hc.Privileged {
		addAll()
	} else {
		if slices.ContainsFunc(hc.CapDrop, isAll) {
			clear(set)
		}
		if slices.ContainsFunc(hc.CapAdd, isAll) {
			addAll()
		}
		for _, c := range hc.CapDrop {
			delete(set, capName(c))
		}
		for _, c := range hc.CapAdd {
			if !isAll(c) {
				set[capName(c)] = true
			}
		}
	}
	var list []string
	for _, c := range slices.Sorted(maps.Keys(set)) {
		if d.Host.Capabilities[c] {
			list = append(list, c)
		} else if slices.ContainsFunc(hc.CapAdd, func(a string) bool { return capName(a) == c }) {
			notices = append(notices, "the daemon does not have the capability "+c)
		}
	}
	caps := &specs.LinuxCapabilities{Bounding: list}
	if uid == 0 {
		caps.Effective, caps.Permitted = list, list
	}
	return caps, notices
}

func isAll(c string) bool { return strings.EqualFold(c, "ALL") }

func capName(c string) string {
	c = strings.ToUpper(c)
	if strings.HasPrefix(c, "CAP_") {
		return c
	}
	return "CAP_" + c
}
