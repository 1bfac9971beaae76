package hostinfo

import (
	"errors"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/system"
	"tags.cncf.io/container-device-interface/pkg/cdi"
)

// CDIDirs returns the default directories of CDI specs.
func CDIDirs() []string { return []string{cdi.DefaultStaticDir, cdi.DefaultDynamicDir} }

// CDI reads the current CDI specs, or returns nil if no directories are configured. It reads them on each
// call, because drivers and hotplug change them without notice.
func (h Host) CDI() *cdi.Cache {
	if len(h.CDIDirs) == 0 {
		return nil
	}
	cache, err := cdi.NewCache(cdi.WithAutoRefresh(false), cdi.WithSpecDirs(h.CDIDirs...))
	if err != nil {
		return nil // does not happen: GetErrors reports unreadable specs
	}
	return cache
}

// Devices returns the devices that --device and --gpus can name, and the errors of CDI specs by file.
func (h Host) Devices() (all []system.DeviceInfo, bad map[string]string) {
	cache := h.CDI()
	if cache == nil {
		return nil, nil
	}
	for _, name := range cache.ListDevices() {
		all = append(all, system.DeviceInfo{Source: "cdi", ID: name})
	}
	bad = map[string]string{}
	errs := cache.GetErrors()
	for _, file := range slices.Sorted(maps.Keys(errs)) {
		bad[file] = errors.Join(errs[file]...).Error()
	}
	return all, bad
}
