package spec

import (
	"slices"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/errs"
)

// Update returns a container's configuration after a docker update. What the request leaves empty does not
// change.
func (d Daemon) Update(hc container.HostConfig, req container.UpdateConfig) (container.HostConfig, error) {
	if err := checkMutable(req.Resources); err != nil {
		return hc, err
	}
	if err := checkConflicts(hc.Resources, req.Resources); err != nil {
		return hc, err
	}
	r, to := req.Resources, &hc.Resources
	set(&to.BlkioWeight, r.BlkioWeight)
	set(&to.CPUShares, r.CPUShares)
	set(&to.NanoCPUs, r.NanoCPUs)
	set(&to.CPUPeriod, r.CPUPeriod)
	set(&to.CPUQuota, r.CPUQuota)
	set(&to.CPURealtimePeriod, r.CPURealtimePeriod)
	set(&to.CPURealtimeRuntime, r.CPURealtimeRuntime)
	set(&to.CpusetCpus, r.CpusetCpus)
	set(&to.CpusetMems, r.CpusetMems)
	set(&to.Memory, r.Memory)
	set(&to.MemorySwap, r.MemorySwap)
	set(&to.MemoryReservation, r.MemoryReservation)
	if r.PidsLimit != nil {
		limit := max(*r.PidsLimit, 0) // zero and negative values mean no limit
		to.PidsLimit = &limit
	}
	setList(&to.BlkioWeightDevice, r.BlkioWeightDevice)
	setList(&to.BlkioDeviceReadBps, r.BlkioDeviceReadBps)
	setList(&to.BlkioDeviceWriteBps, r.BlkioDeviceWriteBps)
	setList(&to.BlkioDeviceReadIOps, r.BlkioDeviceReadIOps)
	setList(&to.BlkioDeviceWriteIOps, r.BlkioDeviceWriteIOps)
	if r.Memory > 0 && r.MemorySwap == 0 && to.MemorySwap == 0 {
		to.MemorySwap = 2 * r.Memory
	}
	if req.RestartPolicy.Name != "" {
		if err := container.ValidateRestartPolicy(req.RestartPolicy); err != nil {
			return hc, errs.Invalidf("%s", err)
		}
		if hc.AutoRemove && !req.RestartPolicy.IsNone() {
			return hc, errs.Conflictf("Restart policy cannot be updated because AutoRemove is enabled for the container")
		}
		hc.RestartPolicy = req.RestartPolicy
	}
	if err := validateBounds(&container.Config{}, &hc); err != nil {
		return hc, err
	}
	return hc, d.validateResources(to)
}

// set assigns v unless it is zero.
func set[T comparable](to *T, v T) {
	var zero T
	if v != zero {
		*to = v
	}
}

// setList assigns a copy of v unless it is nil. An empty list is assigned.
func setList[T any](to *[]T, v []T) {
	if v != nil {
		*to = slices.Clone(v)
	}
}

// checkMutable returns an error for options that cannot be changed.
func checkMutable(r container.Resources) error {
	for _, f := range []struct {
		name string
		set  bool
	}{
		{"CgroupParent", r.CgroupParent != ""}, {"Devices", len(r.Devices) > 0}, {"DeviceCgroupRules", len(r.DeviceCgroupRules) > 0},
		{"DeviceRequests", len(r.DeviceRequests) > 0}, {"MemorySwappiness", r.MemorySwappiness != nil},
		{"OomKillDisable", r.OomKillDisable != nil && *r.OomKillDisable}, {"Ulimits", len(r.Ulimits) > 0},
		{"CpuCount", r.CPUCount != 0}, {"CpuPercent", r.CPUPercent != 0},
		{"IOMaximumIOps", r.IOMaximumIOps != 0}, {"IOMaximumBandwidth", r.IOMaximumBandwidth != 0},
	} {
		if f.set {
			return errs.Invalidf("%s cannot be changed once a container is made", f.name)
		}
	}
	return nil
}

// checkConflicts returns an error for options that contradict the existing ones.
func checkConflicts(current, r container.Resources) error {
	switch {
	case r.NanoCPUs > 0 && current.CPUPeriod > 0:
		return errs.Conflictf("Conflicting options: Nano CPUs cannot be updated as CPU Period has already been set")
	case r.NanoCPUs > 0 && current.CPUQuota > 0:
		return errs.Conflictf("Conflicting options: Nano CPUs cannot be updated as CPU Quota has already been set")
	case r.CPUPeriod > 0 && current.NanoCPUs > 0:
		return errs.Conflictf("Conflicting options: CPU Period cannot be updated as NanoCPUs has already been set")
	case r.CPUQuota > 0 && current.NanoCPUs > 0:
		return errs.Conflictf("Conflicting options: CPU Quota cannot be updated as NanoCPUs has already been set")
	case r.MemorySwap == 0 && current.MemorySwap > 0 && r.Memory > current.MemorySwap:
		return errs.Conflictf("Memory limit should be smaller than already set memoryswap limit, update the memoryswap at the same time")
	}
	return nil
}

// Limits returns the limits for a running container.
func (d Daemon) Limits(r container.Resources) (*specs.LinuxResources, error) {
	limits, err := d.limits(r)
	if err == nil && limits.Pids == nil && r.PidsLimit != nil {
		none := int64(-1)
		limits.Pids = &specs.LinuxPids{Limit: &none} // removes an earlier limit
	}
	return limits, err
}
