package spec

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
)

// Devices by their paths on the host: --device, --device-cgroup-rule and --privileged.

func deviceNumber(path string) (major, minor int64, err error) {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return 0, 0, errs.Invalidf("%s: %s", path, err)
	}
	return int64(unix.Major(st.Rdev)), int64(unix.Minor(st.Rdev)), nil
}

// allDevices adds all devices of the host, for a privileged container.
func allDevices(s *specs.Spec) error {
	devs, err := oci.HostDevices()
	if err != nil {
		return err
	}
	s.Linux.Devices = devs
	s.Linux.Resources.Devices = []specs.LinuxDeviceCgroup{{Allow: true, Access: "rwm"}}
	return nil
}

// addDevice adds a device of the host, or all devices in a directory.
func addDevice(s *specs.Spec, d container.DeviceMapping) error {
	bad := func(err error) error {
		return errs.Invalidf("error gathering device information while adding custom device %q: %s", d.PathOnHost, err)
	}
	from, err := filepath.EvalSymlinks(d.PathOnHost)
	if err != nil {
		return bad(err)
	}
	to := cmp.Or(d.PathInContainer, d.PathOnHost)
	if fi, err := os.Stat(from); err != nil || !fi.IsDir() {
		dev, err := oci.DeviceFromPath(from)
		if err != nil {
			return bad(err)
		}
		dev.Path = to
		allow(s, dev, d.CgroupPermissions)
		return nil
	}
	found := false
	err = filepath.WalkDir(from, func(file string, _ fs.DirEntry, _ error) error {
		dev, err := oci.DeviceFromPath(file)
		if err != nil {
			return nil // no device
		}
		found = true
		dev.Path = to + strings.TrimPrefix(file, from)
		allow(s, dev, d.CgroupPermissions)
		return nil
	})
	if err == nil && !found {
		err = errors.New("no devices in the directory")
	}
	if err != nil {
		return bad(err)
	}
	return nil
}

// allow adds a device to the container, and a cgroup rule that permits access to it. Empty access means "rwm".
func allow(s *specs.Spec, dev *specs.LinuxDevice, access string) {
	s.Linux.Devices = append(s.Linux.Devices, *dev)
	s.Linux.Resources.Devices = append(s.Linux.Resources.Devices, specs.LinuxDeviceCgroup{
		Allow: true, Type: dev.Type, Major: &dev.Major, Minor: &dev.Minor, Access: cmp.Or(access, "rwm"),
	})
}

var deviceRule = regexp.MustCompile(`^([acb]) ([0-9]+|\*):([0-9]+|\*) ([rwm]{1,3})$`)

func parseDeviceRule(rule string) (specs.LinuxDeviceCgroup, error) {
	m := deviceRule.FindStringSubmatch(rule)
	if m == nil {
		return specs.LinuxDeviceCgroup{}, errs.Invalidf("invalid device cgroup rule format: '%s'", rule)
	}
	r := specs.LinuxDeviceCgroup{Allow: true, Type: m[1], Access: m[4]}
	for i, to := range []**int64{&r.Major, &r.Minor} {
		if text := m[2+i]; text != "*" {
			n, err := strconv.ParseInt(text, 10, 64)
			if err != nil {
				return r, fmt.Errorf("device rule %q: %w", rule, err)
			}
			*to = &n
		}
	}
	return r, nil
}
