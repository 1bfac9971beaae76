package spec

import (
	"github.com/moby/moby/api/types/blkiodev"
	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"
)

// resources sets the limits and the devices of a container.
func (d Daemon) resources(hc *container.HostConfig, s *specs.Spec) (err error) {
	if s.Linux.Resources, err = d.limits(hc.Resources); err != nil {
		return err
	}
	s.Linux.Resources.Devices = []specs.LinuxDeviceCgroup{{Allow: false, Access: "rwm"}}
	if hc.Privileged {
		return allDevices(s)
	}
	for _, d := range hc.Devices {
		if err := addDevice(s, d); err != nil {
			return err
		}
	}
	for _, rule := range hc.DeviceCgroupRules {
		r, err := parseDeviceRule(rule)
		if err != nil {
			return err
		}
		s.Linux.Resources.Devices = append(s.Linux.Resources.Devices, r)
	}
	return nil
}

func (d Daemon) limits(r container.Resources) (*specs.LinuxResources, error) {
	blkio, err := blockIO(r)
	return &specs.LinuxResources{CPU: cpuLimits(r), Memory: d.memoryLimits(r), Pids: pidsLimit(r), BlockIO: blkio}, err
}

func cpuLimits(r container.Resources) *specs.LinuxCPU {
	cpu := specs.LinuxCPU{Cpus: r.CpusetCpus, Mems: r.CpusetMems}
	if r.CPUShares > 0 {
		shares := uint64(r.CPUShares)
		cpu.Shares = &shares
	}
	if r.NanoCPUs > 0 {
		period := uint64(100_000) // µs, the kernel's default CFS period
		quota := r.NanoCPUs * int64(period) / 1e9
		cpu.Period, cpu.Quota = &period, &quota
	}
	if r.CPUPeriod != 0 {
		period := uint64(r.CPUPeriod)
		cpu.Period = &period
	}
	if r.CPUQuota != 0 {
		cpu.Quota = &r.CPUQuota
	}
	if r.CPURealtimePeriod != 0 {
		p := uint64(r.CPURealtimePeriod)
		cpu.RealtimePeriod = &p
	}
	if r.CPURealtimeRuntime != 0 {
		cpu.RealtimeRuntime = &r.CPURealtimeRuntime
	}
	return &cpu
}

func (d Daemon) memoryLimits(r container.Resources) *specs.LinuxMemory {
	m := specs.LinuxMemory{}
	if r.Memory > 0 {
		m.Limit = &r.Memory
		if r.MemorySwap == 0 {
			if swap := 2 * r.Memory; d.Host.HasSwapLimit() {
				m.Swap = &swap // memory plus swap: as much swap as memory, as in Docker
			}
		}
	}
	if r.MemorySwap != 0 && d.Host.HasSwapLimit() {
		m.Swap = &r.MemorySwap
	}
	if r.MemoryReservation > 0 {
		m.Reservation = &r.MemoryReservation
	}
	if r.MemorySwappiness != nil && *r.MemorySwappiness >= 0 {
		v := uint64(*r.MemorySwappiness)
		m.Swappiness = &v
	}
	m.DisableOOMKiller = r.OomKillDisable
	return &m
}

func pidsLimit(r container.Resources) *specs.LinuxPids {
	if r.PidsLimit == nil || *r.PidsLimit <= 0 {
		return nil
	}
	return &specs.LinuxPids{Limit: r.PidsLimit}
}

func blockIO(r container.Resources) (*specs.LinuxBlockIO, error) {
	b := specs.LinuxBlockIO{}
	if r.BlkioWeight > 0 {
		b.Weight = &r.BlkioWeight
	}
	for _, w := range r.BlkioWeightDevice {
		major, minor, err := deviceNumber(w.Path)
		if err != nil {
			return nil, err
		}
		d := specs.LinuxWeightDevice{Weight: &w.Weight}
		d.Major, d.Minor = major, minor
		b.WeightDevice = append(b.WeightDevice, d)
	}
	for _, t := range []struct {
		from []*blkiodev.ThrottleDevice
		to   *[]specs.LinuxThrottleDevice
	}{
		{r.BlkioDeviceReadBps, &b.ThrottleReadBpsDevice}, {r.BlkioDeviceWriteBps, &b.ThrottleWriteBpsDevice},
		{r.BlkioDeviceReadIOps, &b.ThrottleReadIOPSDevice}, {r.BlkioDeviceWriteIOps, &b.ThrottleWriteIOPSDevice},
	} {
		for _, dev := range t.from {
			major, minor, err := deviceNumber(dev.Path)
			if err != nil {
				return nil, err
			}
			d := specs.LinuxThrottleDevice{Rate: dev.Rate}
			d.Major, d.Minor = major, minor
			*t.to = append(*t.to, d)
		}
	}
	return &b, nil
}
