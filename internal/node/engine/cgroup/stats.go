package cgroup

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
)

// Stats fills in the use of CPU, memory, processes and block devices. A limit that is not
// set is 0.
func (g Cgroup) Stats(s *container.StatsResponse) {
	s.CPUStats.SystemUsage, s.CPUStats.OnlineCPUs = systemCPU()
	if g.unified {
		g.statsV2(s)
	} else {
		g.statsV1(s)
	}
}

func (g Cgroup) statsV2(s *container.StatsResponse) {
	cpu := values(g.File("", "cpu.stat"))
	s.CPUStats.CPUUsage.TotalUsage = cpu["usage_usec"] * 1000
	s.CPUStats.CPUUsage.UsageInUsermode = cpu["user_usec"] * 1000
	s.CPUStats.CPUUsage.UsageInKernelmode = cpu["system_usec"] * 1000
	s.CPUStats.ThrottlingData = container.ThrottlingData{
		Periods: cpu["nr_periods"], ThrottledPeriods: cpu["nr_throttled"], ThrottledTime: cpu["throttled_usec"] * 1000,
	}
	s.MemoryStats.Usage = number(g.File("", "memory.current"))
	s.MemoryStats.Limit = number(g.File("", "memory.max"))
	s.MemoryStats.Stats = values(g.File("", "memory.stat"))
	s.PidsStats.Current = number(g.File("", "pids.current"))
	s.PidsStats.Limit = number(g.File("", "pids.max"))
	for _, line := range lines(g.File("", "io.stat")) {
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}
		for _, f := range fields[1:] {
			k, v, _ := strings.Cut(f, "=")
			op := map[string]string{"rbytes": "read", "wbytes": "write"}[k]
			if op != "" {
				s.BlkioStats.IoServiceBytesRecursive = append(s.BlkioStats.IoServiceBytesRecursive, blkio(fields[0], op, v))
			}
		}
	}
}

func (g Cgroup) statsV1(s *container.StatsResponse) {
	u := &s.CPUStats.CPUUsage
	u.TotalUsage = number(g.File("cpuacct", "cpuacct.usage"))
	for _, f := range strings.Fields(string(g.File("cpuacct", "cpuacct.usage_percpu"))) {
		u.PercpuUsage = append(u.PercpuUsage, number([]byte(f)))
	}
	acct := values(g.File("cpuacct", "cpuacct.stat"))
	u.UsageInUsermode = acct["user"] * tick
	u.UsageInKernelmode = acct["system"] * tick
	throttled := values(g.File("cpu", "cpu.stat"))
	s.CPUStats.ThrottlingData = container.ThrottlingData{
		Periods: throttled["nr_periods"], ThrottledPeriods: throttled["nr_throttled"], ThrottledTime: throttled["throttled_time"],
	}
	s.MemoryStats.Usage = number(g.File("memory", "memory.usage_in_bytes"))
	s.MemoryStats.MaxUsage = number(g.File("memory", "memory.max_usage_in_bytes"))
	s.MemoryStats.Limit = number(g.File("memory", "memory.limit_in_bytes"))
	s.MemoryStats.Failcnt = number(g.File("memory", "memory.failcnt"))
	s.MemoryStats.Stats = values(g.File("memory", "memory.stat"))
	s.PidsStats.Current = number(g.File("pids", "pids.current"))
	s.PidsStats.Limit = number(g.File("pids", "pids.max"))
	for _, line := range lines(g.File("blkio", "blkio.throttle.io_service_bytes_recursive")) {
		if f := strings.Fields(line); len(f) == 3 {
			s.BlkioStats.IoServiceBytesRecursive = append(s.BlkioStats.IoServiceBytesRecursive, blkio(f[0], f[1], f[2]))
		}
	}
}

func blkio(device, op, value string) container.BlkioStatEntry {
	major, minor, _ := strings.Cut(device, ":")
	return container.BlkioStatEntry{Major: number([]byte(major)), Minor: number([]byte(minor)), Op: op, Value: number([]byte(value))}
}

// tick is a clock tick in nanoseconds: USER_HZ is 100 on every architecture that we support.
const tick = 1e9 / 100

// systemCPU returns the CPU time of all processors since boot, idle time included, in nanoseconds, and the number of
// processors.
func systemCPU() (total uint64, cpus uint32) {
	data, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, 0
	}
	for _, line := range lines(data) {
		f := strings.Fields(line)
		if len(f) < 8 || !strings.HasPrefix(f[0], "cpu") {
			continue
		}
		if f[0] != "cpu" {
			cpus++
			continue
		}
		for _, v := range f[1:8] { // user, nice, system, idle, iowait, irq and softirq
			total += number([]byte(v)) * tick
		}
	}
	return total, cpus
}

// Networks returns the counters of the network interfaces that a process sees, without
// loopback.
func Networks(pid int) map[string]container.NetworkStats {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/dev", pid))
	if err != nil {
		return nil
	}
	out := map[string]container.NetworkStats{}
	for _, line := range lines(data) {
		name, rest, ok := strings.Cut(line, ":")
		f := strings.Fields(rest)
		if name = strings.TrimSpace(name); !ok || name == "lo" || len(f) < 12 {
			continue
		}
		n := func(i int) uint64 { return number([]byte(f[i])) }
		out[name] = container.NetworkStats{
			RxBytes: n(0), RxPackets: n(1), RxErrors: n(2), RxDropped: n(3),
			TxBytes: n(8), TxPackets: n(9), TxErrors: n(10), TxDropped: n(11),
		}
	}
	return out
}

func lines(data []byte) []string {
	var list []string
	for s := bufio.NewScanner(bytes.NewReader(data)); s.Scan(); {
		list = append(list, s.Text())
	}
	return list
}

// values parses lines of a key and a value.
func values(data []byte) map[string]uint64 {
	out := map[string]uint64{}
	for _, line := range lines(data) {
		if k, v, ok := strings.Cut(line, " "); ok {
			out[k] = number([]byte(v))
		}
	}
	return out
}

// number parses a number. "max" and everything else is 0.
func number(data []byte) uint64 {
	n, err := strconv.ParseUint(strings.TrimSpace(string(data)), 10, 64)
	if err != nil {
		return 0
	}
	return n
}
