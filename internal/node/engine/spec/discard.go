package spec

import "github.com/moby/moby/api/types/container"

// Discard removes limits that this kernel does not support, and returns Docker's warnings about them.
func (d Daemon) Discard(r *container.Resources) (warnings []string) {
	if r.CPUShares > 0 && !d.Host.HasCPUShares() {
		r.CPUShares = 0
		warnings = append(warnings,
			"Your kernel does not support CPU shares or the cgroup is not mounted. Shares discarded.")
	}
	if r.BlkioWeight > 0 && !d.Host.HasIOWeight() {
		r.BlkioWeight = 0
		warnings = append(warnings, "Your kernel does not support Block I/O weight or the cgroup is not mounted. Weight discarded.")
	}
	if len(r.BlkioWeightDevice) > 0 && !d.Host.HasIOWeight() {
		r.BlkioWeightDevice = nil
		warnings = append(warnings, "Your kernel does not support Block I/O weight_device or the cgroup is not mounted. Weight-device discarded.")
	}
	if r.MemorySwappiness != nil && *r.MemorySwappiness == -1 {
		r.MemorySwappiness = nil // older clients send -1 for no value
	}
	if !d.Host.Unified {
		return warnings
	}
	if r.MemorySwappiness != nil {
		r.MemorySwappiness = nil
		warnings = append(warnings, "Your kernel does not support memory swappiness capabilities or the cgroup is not mounted. Memory swappiness discarded.")
	}
	if r.OomKillDisable != nil && *r.OomKillDisable {
		r.OomKillDisable = nil
		warnings = append(warnings, "Your kernel does not support OomKillDisable. OomKillDisable discarded.")
	}
	return warnings
}
