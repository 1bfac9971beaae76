package spec

import (
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"tags.cncf.io/container-device-interface/pkg/parser"

	"github.com/skep-dev/skep/internal/errs"
)

// Devices that their vendors describe in CDI files: --device VENDOR/CLASS=NAME, and --gpus, which uses the
// first vendor on the host.

const (
	driverCDI   = "cdi"
	maxRequests = 256 // devices of one container
)

// gpuVendors are the vendors that --gpus supports, in Docker's order, with the capabilities of their
// devices.
var gpuVendors = []struct {
	driver, vendor string
	capabilities   []string
}{
	{"nvidia", "nvidia.com", []string{"gpu", "nvidia", "compute", "compat32", "graphics", "utility", "video", "display"}},
	{"amd", "amd.com", []string{"gpu", "amd"}},
}

// validateDevices returns an error for requests that no device can match. Whether the host has the device
// is checked at the container's start.
func validateDevices(requests []container.DeviceRequest) error {
	n := 0
	for _, r := range requests {
		switch {
		case r.Driver == driverCDI && r.Count != 0:
			return errs.Invalidf("unexpected count in CDI device request")
		case r.Driver == driverCDI && len(r.Options) > 0:
			return errs.Invalidf("unexpected options in CDI device request")
		case r.Count != 0 && len(r.DeviceIDs) > 0:
			return errs.Invalidf("cannot set both Count and DeviceIDs on device request")
		case len(r.Options) > 0:
			return errs.NotImplementedf("options of a device request (--gpus options=) are not built yet")
		}
		if n += len(r.DeviceIDs) + min(max(r.Count, 0), maxRequests+1); n > maxRequests { // Count is clamped: -1 means all, and a huge one would overflow
			return errs.Invalidf("a container can ask for %d devices at the most", maxRequests)
		}
	}
	return nil
}

// addRequested adds the requested devices, with their files, variables and hooks.
func (d Daemon) addRequested(s *specs.Spec, requests []container.DeviceRequest) error {
	if len(requests) == 0 {
		return nil
	}
	cache := d.Host.CDI()
	var names []string
	for _, r := range requests {
		if cache == nil {
			return errNoDeviceDriver(r)
		}
		if r.Driver == driverCDI {
			names = append(names, r.DeviceIDs...)
			continue
		}
		vendor := gpuVendor(r, cache.ListVendors())
		if vendor == "" {
			return errNoDeviceDriver(r)
		}
		for _, id := range wantedIDs(r) {
			if !parser.IsQualifiedName(id) {
				id = parser.QualifiedName(vendor, "gpu", id)
			}
			names = append(names, id)
		}
	}
	if _, err := cache.InjectDevices(s, names...); err != nil {
		return errs.Invalidf("CDI device injection failed: %s", err)
	}
	return nil
}

func errNoDeviceDriver(r container.DeviceRequest) error {
	return errs.Invalidf("could not select device driver %q with capabilities: %v", r.Driver, r.Capabilities)
}

// gpuVendor returns the first vendor on the host that matches the request, or "".
func gpuVendor(r container.DeviceRequest, hostVendors []string) string {
	for _, v := range gpuVendors {
		capable := func(all []string) bool {
			return !slices.ContainsFunc(all, func(c string) bool { return !slices.Contains(v.capabilities, c) })
		}
		// A request names the driver, or else has alternative sets of capabilities, of which the vendor must have one.
		if slices.Contains(hostVendors, v.vendor) && (r.Driver == v.driver || r.Driver == "" && slices.ContainsFunc(r.Capabilities, capable)) {
			return v.vendor
		}
	}
	return ""
}

// wantedIDs returns the requested names of a vendor's devices: given ones, the first few, or all.
func wantedIDs(r container.DeviceRequest) []string {
	if r.Count < 0 {
		return []string{"all"}
	}
	ids := slices.Clone(r.DeviceIDs)
	for i := range r.Count {
		ids = append(ids, strconv.Itoa(i))
	}
	return ids
}
