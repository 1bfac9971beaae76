package spec

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/node/hostinfo"
)

// cdiDaemon returns a Daemon with CDI files of the vendors, for devices that every machine has.
func cdiDaemon(t *testing.T, vendors ...string) Daemon {
	t.Helper()
	dir := t.TempDir()
	for _, vendor := range vendors {
		text := `{"cdiVersion": "0.6.0", "kind": "` + vendor + `/gpu", "containerEdits": {"env": ["VENDOR=` + vendor + `"]}, "devices": [
			{"name": "0", "containerEdits": {"deviceNodes": [{"path": "/dev/first", "hostPath": "/dev/null"}], "env": ["FIRST=yes"]}},
			{"name": "all", "containerEdits": {"deviceNodes": [{"path": "/dev/every", "hostPath": "/dev/zero"}]}}]}`
		if err := os.WriteFile(filepath.Join(dir, vendor+".json"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return Daemon{Host: hostinfo.Host{CDIDirs: []string{dir}}}
}

func TestRequestedDevices(t *testing.T) {
	gpu := [][]string{{"gpu"}}
	for _, c := range []struct {
		vendors   []string
		request   container.DeviceRequest
		path, env string // what the container gets
		err       string
	}{
		{[]string{"example.com"}, container.DeviceRequest{Driver: "cdi", DeviceIDs: []string{"example.com/gpu=0"}}, "/dev/first", "FIRST=yes", ""},
		{[]string{"example.com"}, container.DeviceRequest{Driver: "cdi", DeviceIDs: []string{"example.com/gpu=7"}}, "", "", "CDI device injection failed: unresolvable CDI devices example.com/gpu=7"},
		{[]string{"amd.com", "nvidia.com"}, container.DeviceRequest{Count: -1, Capabilities: gpu}, "/dev/every", "VENDOR=nvidia.com", ""},
		{[]string{"amd.com", "nvidia.com"}, container.DeviceRequest{Count: 1, Driver: "amd", Capabilities: gpu}, "/dev/first", "VENDOR=amd.com", ""},
		{[]string{"amd.com", "nvidia.com"}, container.DeviceRequest{Count: 1, Capabilities: [][]string{{"tpu"}, {"amd", "gpu"}}}, "/dev/first", "VENDOR=amd.com", ""},
		{[]string{"amd.com"}, container.DeviceRequest{DeviceIDs: []string{"0"}, Capabilities: gpu}, "/dev/first", "VENDOR=amd.com", ""},
		{[]string{"example.com"}, container.DeviceRequest{Count: -1, Capabilities: gpu}, "", "", `could not select device driver "" with capabilities: [[gpu]]`},
		{nil, container.DeviceRequest{Driver: "other", Capabilities: [][]string{{"tpu"}}}, "", "", `could not select device driver "other" with capabilities: [[tpu]]`},
	} {
		s := &specs.Spec{Process: &specs.Process{}, Linux: &specs.Linux{}}
		err := cdiDaemon(t, c.vendors...).addRequested(s, []container.DeviceRequest{c.request})
		if c.err != "" {
			if err == nil || err.Error() != c.err {
				t.Errorf("%+v: %v, want %s", c.request, err, c.err)
			}
			continue
		}
		if err != nil {
			t.Errorf("%+v: %v", c.request, err)
			continue
		}
		has := slices.ContainsFunc(s.Linux.Devices, func(d specs.LinuxDevice) bool { return d.Path == c.path && d.Major == 1 })
		allowed := slices.ContainsFunc(s.Linux.Resources.Devices, func(d specs.LinuxDeviceCgroup) bool { return d.Allow && *d.Major == 1 })
		if !has || !allowed || !slices.Contains(s.Process.Env, c.env) {
			t.Errorf("%+v: devices %+v, allowed %t, %q", c.request, s.Linux.Devices, allowed, s.Process.Env)
		}
	}
}

func TestDeviceRequestsRefused(t *testing.T) {
	for want, r := range map[string]container.DeviceRequest{
		"unexpected count in CDI device request":                 {Driver: "cdi", Count: 1},
		"unexpected options in CDI device request":               {Driver: "cdi", Options: map[string]string{"a": "b"}},
		"cannot set both Count and DeviceIDs on device request":  {Count: 1, DeviceIDs: []string{"0"}},
		"a container can ask for 256 devices at the most":        {Count: 1 << 40},
		"options of a device request (--gpus options=) are not ": {Count: 1, Options: map[string]string{"a": "b"}},
	} {
		if err := validateDevices([]container.DeviceRequest{r}); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%+v: %v, want %s", r, err, want)
		}
	}
}

// TestDiscoveredDevices checks that info lists the devices, and names a CDI file that cannot be read.
func TestDiscoveredDevices(t *testing.T) {
	d := cdiDaemon(t, "example.com")
	broken := filepath.Join(d.Host.CDIDirs[0], "broken.json")
	if err := os.WriteFile(broken, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	all, bad := d.Host.Devices()
	if len(all) != 2 || all[0].ID != "example.com/gpu=0" || all[0].Source != "cdi" || len(bad) != 1 || bad[broken] == "" {
		t.Errorf("%+v, %v", all, bad)
	}
	if all, _ := (hostinfo.Host{}).Devices(); len(all) > 0 {
		t.Errorf("discovery is disabled, but found %v", all)
	}
}

// TestDevices checks that a device may be named by a link, and that a directory stands for all devices in it.
func TestDevices(t *testing.T) {
	dir := t.TempDir()
	link := filepath.Join(dir, "null")
	if err := os.Symlink("/dev/null", link); err != nil {
		t.Fatal(err)
	}
	for from, want := range map[string]string{link: "/to", "/dev/null": "/to", "/dev/pts": "/to/ptmx", dir: "no devices in the directory", "/none": "no such file"} {
		s := &specs.Spec{Linux: &specs.Linux{Resources: &specs.LinuxResources{}}}
		err := addDevice(s, container.DeviceMapping{PathOnHost: from, PathInContainer: "/to", CgroupPermissions: "r"})
		if err != nil {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %s", from, err, want)
			}
			continue
		}
		found := false
		for i, d := range s.Linux.Devices {
			found = found || d.Path == want && s.Linux.Resources.Devices[i].Access == "r"
		}
		if !found {
			t.Errorf("%s: %+v, want %s", from, s.Linux.Devices, want)
		}
	}
}
