package spec

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/containerd/containerd/v2/pkg/cap"
	"github.com/moby/moby/api/types/blkiodev"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// Values that are invalid on every host are refused at the creation of a container. If only its
// start failed, a service would try them on one node after the other.

// The kernel's limits, as Docker checks them.
const (
	minPeriod, maxPeriod = 1_000, 1_000_000 // µs of CPU time accounting
	minQuota             = 1_000
	maxOOMScore          = 1000
	minWeight, maxWeight = 10, 1000
	maxResolverEntries   = 4096 // lines of /etc/hosts or resolv.conf asked for
)

var cpuSet = regexp.MustCompile(`^[0-9]+(-[0-9]+)?(,[0-9]+(-[0-9]+)?)*$`)

func validateBounds(cfg *container.Config, hc *container.HostConfig) error {
	for _, check := range []func() error{
		func() error { return validateNoNulls(hc) },
		func() error { return validateStrings(cfg, hc) },
		func() error { return validateCPU(&hc.Resources) },
		func() error { return validateWeights(&hc.Resources) },
		func() error { return validateCaps(hc) },
	} {
		if err := check(); err != nil {
			return err
		}
	}
	switch {
	case hc.OomScoreAdj < -maxOOMScore || hc.OomScoreAdj > maxOOMScore:
		return errs.Invalidf("Invalid value %d, range for oom score adj is [-1000, 1000]", hc.OomScoreAdj)
	case hc.ShmSize < 0:
		return errs.Invalidf("SHM size can not be less than 0")
	case hc.MemorySwappiness != nil && (*hc.MemorySwappiness < -1 || *hc.MemorySwappiness > 100):
		return errs.Invalidf("Invalid value: %d, valid memory swappiness range is 0-100", *hc.MemorySwappiness)
	case hc.MemoryReservation != 0 && hc.MemoryReservation < minMemory:
		return errs.Invalidf("Minimum memory reservation allowed is 6MB")
	case len(hc.ExtraHosts)+len(hc.DNS)+len(hc.DNSSearch)+len(hc.DNSOptions) > maxResolverEntries:
		return errs.Invalidf("more than %d hosts, name servers, search domains and options", maxResolverEntries)
	}
	return nil
}

// validateNoNulls returns an error for a null in a list.
func validateNoNulls(hc *container.HostConfig) error {
	r := &hc.Resources
	for _, list := range [][]*blkiodev.ThrottleDevice{r.BlkioDeviceReadBps, r.BlkioDeviceWriteBps, r.BlkioDeviceReadIOps, r.BlkioDeviceWriteIOps} {
		if slices.Contains(list, nil) {
			return errs.Invalidf("a block device limit is null")
		}
	}
	if slices.Contains(r.BlkioWeightDevice, nil) {
		return errs.Invalidf("a block device weight is null")
	}
	if slices.Contains(r.Ulimits, nil) {
		return errs.Invalidf("a ulimit is null")
	}
	return nil
}

// validateStrings returns an error for zero bytes, which end a string in the kernel, for line breaks in what is written
// to files line by line, and for malformed host names, extra hosts and cgroup parents.
func validateStrings(cfg *container.Config, hc *container.HostConfig) error {
	words := slices.Concat(cfg.Cmd, cfg.Entrypoint, cfg.Env, hc.GroupAdd, hc.Binds, []string{cfg.User, cfg.WorkingDir})
	for _, m := range hc.Mounts {
		words = append(words, m.Source, m.Target)
	}
	for _, d := range hc.Devices {
		words = append(words, d.PathOnHost, d.PathInContainer)
	}
	for dst, opts := range hc.Tmpfs {
		words = append(words, dst, opts)
	}
	for k, v := range hc.Sysctls {
		words = append(words, k, v)
	}
	if slices.ContainsFunc(words, func(s string) bool { return strings.IndexByte(s, 0) >= 0 }) {
		return errs.Invalidf("no word of a command, variable, path, option, user or group may hold a zero byte")
	}
	for _, line := range slices.Concat(hc.ExtraHosts, hc.DNSSearch, hc.DNSOptions, []string{cfg.Hostname, cfg.Domainname}) {
		if strings.ContainsAny(line, "\x00\r\n") {
			return errs.Invalidf("the host name or option %q holds a line break or a zero byte", line)
		}
	}
	for _, name := range []string{cfg.Hostname, cfg.Domainname} {
		if err := cluster.CheckHostname(name); err != nil {
			return err
		}
	}
	for _, h := range hc.ExtraHosts {
		if name, addr, ok := strings.Cut(h, ":"); !ok || name == "" || addr == "" {
			return errs.Invalidf("bad format for add-host: %q", h)
		}
	}
	if slices.Contains(strings.Split(hc.CgroupParent, "/"), "..") || strings.ContainsFunc(hc.CgroupParent, unicode.IsControl) {
		return errs.Invalidf("invalid CgroupParent: %q", hc.CgroupParent)
	}
	return nil
}

// highest returns the largest number in a set in the kernel's format, as "0-2,7".
func highest(set string) (n int) {
	for _, word := range strings.FieldsFunc(set, func(r rune) bool { return r == ',' || r == '-' }) {
		if i, err := strconv.Atoi(word); err == nil {
			n = max(n, i)
		}
	}
	return n
}

func validateCPU(r *container.Resources) error {
	switch {
	case r.CPUPeriod != 0 && (r.CPUPeriod < minPeriod || r.CPUPeriod > maxPeriod):
		return errs.Invalidf("CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)")
	case r.CPUQuota > 0 && r.CPUQuota < minQuota:
		return errs.Invalidf("CPU cfs quota can not be less than 1ms (i.e. 1000)")
	case r.CPUShares < 0:
		return errs.Invalidf("shares can not be negative: %d", r.CPUShares)
	case r.CPURealtimePeriod < 0 || r.CPURealtimeRuntime < 0:
		return errs.Invalidf("CPU real-time period and runtime can not be negative")
	case r.CpusetCpus != "" && !cpuSet.MatchString(r.CpusetCpus):
		return errs.Invalidf("Invalid value %s for cpuset cpus", r.CpusetCpus)
	case r.CpusetMems != "" && !cpuSet.MatchString(r.CpusetMems):
		return errs.Invalidf("Invalid value %s for cpuset mems", r.CpusetMems)
	}
	return nil
}

func validateWeights(r *container.Resources) error {
	bad := func(w uint16) bool { return w > 0 && (w < minWeight || w > maxWeight) }
	if bad(r.BlkioWeight) || slices.ContainsFunc(r.BlkioWeightDevice, func(d *blkiodev.WeightDevice) bool { return bad(d.Weight) }) {
		return errs.Invalidf("Range of blkio weight is from %d to %d", minWeight, maxWeight)
	}
	return nil
}

// validateCaps returns an error for capabilities that do not exist. Those that only this kernel or this
// daemon lacks are left out at the container's start.
func validateCaps(hc *container.HostConfig) error {
	known := cap.Known()
	for flag, list := range map[string][]string{"CapAdd": hc.CapAdd, "CapDrop": hc.CapDrop} {
		for _, c := range list {
			if !isAll(c) && !slices.Contains(known, capName(c)) {
				return errs.Invalidf("invalid %s: unknown capability: %q", flag, c)
			}
		}
	}
	return nil
}
