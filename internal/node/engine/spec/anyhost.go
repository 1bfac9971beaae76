package spec

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/runtime/collect"
)

// InvalidOnAnyHost returns the errors in a container's options that no host, image or setting of a daemon could
// avoid. The same options always yield the same errors.
func InvalidOnAnyHost(cfg *container.Config, hc *container.HostConfig) []error {
	problems := []error{
		validateProcess(&container.Config{WorkingDir: cfg.WorkingDir}),
		validateProcess(&container.Config{Env: cfg.Env}),
		validateProcess(&container.Config{StopSignal: cfg.StopSignal}),
		validateCaps(&container.HostConfig{CapAdd: hc.CapAdd}),
		validateCaps(&container.HostConfig{CapDrop: hc.CapDrop}),
		validateLogOnAnyHost(hc.LogConfig),
	}
	var largest Daemon // stands for a host with any number of CPUs
	largest.Host.CPUs = math.MaxInt32
	rest := *hc
	rest.CapAdd, rest.CapDrop = nil, nil // validated above
	if err := validateBounds(&container.Config{}, &rest); err != nil {
		problems = append(problems, err)
	} else { // only now is it certain that no list has a nil entry, which validateResources would dereference
		problems = append(problems, largest.validateResources(&rest.Resources))
	}
	for _, m := range hc.Mounts {
		if m.Type == mount.TypeBind { // only the host knows whether the source exists
			o := *cmp.Or(m.BindOptions, &mount.BindOptions{})
			o.CreateMountpoint, m.BindOptions = true, &o
		}
		_, err := fromMount(m)
		problems = append(problems, err)
	}
	return slices.DeleteFunc(problems, func(err error) bool { return err == nil })
}

// validateLogOnAnyHost returns an error for log options that are invalid whatever the daemon's defaults are. It assumes
// the defaults that other options depend on, and skips options that name files of a host. If no driver is named,
// nothing is checked, since the daemon's default driver decides which options exist.
func validateLogOnAnyHost(lc container.LogConfig) error {
	if lc.Type == "" {
		return nil
	}
	opts := map[string]string{"mode": string(container.LogModeNonBlock), "cache-max-file": "2"}
	switch lc.Type {
	case collect.Syslog, collect.Fluentd, collect.Journald:
	case collect.GELF:
		if _, set := lc.Config["gelf-address"]; !set { // its protocol decides which options exist
			return nil
		}
	default:
		opts["max-size"], opts["max-file"] = "1m", "2"
	}
	maps.Copy(opts, lc.Config)
	if lc.Type == collect.Syslog {
		maps.DeleteFunc(opts, func(k, v string) bool {
			return k == "syslog-address" && strings.HasPrefix(v, "unix") ||
				k == "syslog-tls-ca-cert" || k == "syslog-tls-cert" || k == "syslog-tls-key"
		})
	}
	if err := ValidateLog(lc.Type, opts); err != nil {
		return errs.Invalidf("log driver %s: %v", lc.Type, err)
	}
	return nil
}
