//go:build root

package engine

import (
	"encoding/json"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/blkiodev"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	apinetwork "github.com/moby/moby/api/types/network"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/api/fieldsupport"
	"github.com/skep-dev/skep/internal/node/engine/bundle"
)

// field is a field of the API's create request, and how it is checked. One of these is set: contains, a text
// that the field adds to effectiveConfig; test, the name of a test that covers it; refusal, the message with
// which it is refused; or note, the reason why it is not checked here.
type field struct {
	name        string
	set         func(c *container.Config, h *container.HostConfig)
	contains    string
	test        string
	refusal     string
	note        string
	onlyInvalid bool // only an invalid value is refused
}

func seen(name, contains string, set func(c *container.Config, h *container.HostConfig)) field {
	return field{name: name, contains: contains, set: set}
}

func testedBy(name, test string) field { return field{name: name, test: test} }

func refused(name, refusal string, set func(c *container.Config, h *container.HostConfig)) field {
	return field{name: name, refusal: refusal, set: set}
}

// validated returns a field whose effect is shown by the refusal of an invalid value.
func validated(name, refusal string, set func(c *container.Config, h *container.HostConfig)) field {
	return field{name: name, refusal: refusal, set: set, onlyInvalid: true}
}

type (
	cfg  = container.Config
	host = container.HostConfig
)

func ptr[T any](v T) *T { return &v }

var port80 = apinetwork.MustParsePort("80/tcp")

// configFields and hostFields are every field of the API's types, in their order.
var configFields = []field{
	seen("Hostname", `"hostname":"bee1"`, func(c *cfg, _ *host) { c.Hostname = "bee1" }),
	seen("Domainname", `"domainname":"hive"`, func(c *cfg, _ *host) { c.Domainname = "hive" }),
	seen("User", `"uid":1000`, func(c *cfg, _ *host) { c.User = "bee" }),
	{name: "AttachStdin", note: "says what the client attaches"},
	{name: "AttachStdout", note: "says what the client attaches"},
	{name: "AttachStderr", note: "says what the client attaches"},
	seen("ExposedPorts", `80/tcp`, func(c *cfg, h *host) { c.ExposedPorts, h.PublishAllPorts = apinetwork.PortSet{port80: {}}, true }),
	seen("Tty", `"terminal":true`, func(c *cfg, _ *host) { c.Tty = true }),
	testedBy("OpenStdin", "TestAttach"),
	testedBy("StdinOnce", "TestAttach"),
	seen("Env", `"A=b"`, func(c *cfg, _ *host) { c.Env = []string{"A=b"} }),
	seen("Cmd", `"args":["echo","x"]`, func(c *cfg, _ *host) { c.Cmd = []string{"echo", "x"} }),
	testedBy("Healthcheck", "TestHealth"),
	{name: "ArgsEscaped", note: "of Windows"},
	seen("Image", `"args":["sh"]`, func(c *cfg, _ *host) { c.Cmd = nil }),
	seen("Volumes", `"destination":"/v"`, func(c *cfg, _ *host) { c.Volumes = map[string]struct{}{"/v": {}} }),
	seen("WorkingDir", `"cwd":"/tmp"`, func(c *cfg, _ *host) { c.WorkingDir = "/tmp" }),
	seen("Entrypoint", `"args":["env","true"]`, func(c *cfg, _ *host) { c.Entrypoint = []string{"env"} }),
	testedBy("NetworkDisabled", "TestNetworkDisabled"),
	testedBy("OnBuild", "TestCommit"),
	testedBy("Labels", "TestCommit"),
	testedBy("StopSignal", "TestStopSignals"),
	testedBy("StopTimeout", "TestStopSignals"),
	testedBy("Shell", "TestCommit"),
}

var hostFields = []field{
	seen("Binds", `"destination":"/b"`, func(_ *cfg, h *host) { h.Binds = []string{"/tmp:/b"} }),
	{name: "ContainerIDFile", note: "is written by the client"},
	seen("LogConfig", `"MaxFiles":7`, func(_ *cfg, h *host) {
		h.LogConfig = container.LogConfig{Type: "json-file", Config: map[string]string{"max-size": "1m", "max-file": "7"}}
	}),
	seen("NetworkMode", `"Mode":"host"`, func(_ *cfg, h *host) { h.NetworkMode = "host" }),
	seen("PortBindings", `"HostPort":"8080"`, func(_ *cfg, h *host) {
		h.PortBindings = apinetwork.PortMap{port80: {{HostPort: "8080"}}}
	}),
	testedBy("RestartPolicy", "TestRestartPolicy"),
	testedBy("AutoRemove", "TestAutoRemoveAndWait"),
	validated("VolumeDriver", `"x"`, func(_ *cfg, h *host) { h.VolumeDriver, h.Binds = "x", []string{"vol:/v"} }),
	validated("VolumesFrom", "No such container: none", func(_ *cfg, h *host) { h.VolumesFrom = []string{"none"} }),
	seen("ConsoleSize", `"consoleSize":{"height":7,"width":9}`, func(c *cfg, h *host) { c.Tty, h.ConsoleSize = true, [2]uint{7, 9} }),
	seen("Annotations", `"annotations":{"a":"b"}`, func(_ *cfg, h *host) { h.Annotations = map[string]string{"a": "b"} }),
	seen("CapAdd", `"CAP_SYS_ADMIN"`, func(_ *cfg, h *host) { h.CapAdd = []string{"SYS_ADMIN"} }),
	seen("CapDrop", `"bounding":["CAP_AUDIT_WRITE","CAP_DAC_OVERRIDE"`, func(_ *cfg, h *host) { h.CapDrop = []string{"CHOWN"} }),
	seen("CgroupnsMode", `{"type":"cgroup"}`, func(_ *cfg, h *host) { h.CgroupnsMode = "private" }),
	seen("Dns", `"DNS":["10.1.1.1"]`, func(_ *cfg, h *host) { h.DNS = []netip.Addr{netip.MustParseAddr("10.1.1.1")} }),
	seen("DnsOptions", `"DNSOptions":["ndots:2"]`, func(_ *cfg, h *host) { h.DNSOptions = []string{"ndots:2"} }),
	seen("DnsSearch", `"DNSSearch":["hive"]`, func(_ *cfg, h *host) { h.DNSSearch = []string{"hive"} }),
	seen("ExtraHosts", `"ExtraHosts":["a:10.1.1.1"]`, func(_ *cfg, h *host) { h.ExtraHosts = []string{"a:10.1.1.1"} }),
	seen("GroupAdd", `"additionalGids":[0,10,2000]`, func(_ *cfg, h *host) { h.GroupAdd = []string{"hive"} }),
	seen("IpcMode", `"source":"/dev/shm"`, func(_ *cfg, h *host) { h.IpcMode = "host" }),
	refused("Cgroup", "a shared cgroup", func(_ *cfg, h *host) { h.Cgroup = "x" }),
	validated("Links", "could not get container for none", func(_ *cfg, h *host) { h.Links = []string{"none:x"} }),
	seen("OomScoreAdj", `"oomScoreAdj":900`, func(_ *cfg, h *host) { h.OomScoreAdj = 900 }),
	seen("PidMode", `"namespaces":[{"type":"mount"},{"type":"network"},{"type":"uts"},{"type":"ipc"}]`, func(_ *cfg, h *host) {
		h.PidMode = "host"
	}),
	seen("Privileged", `"devices":[{"allow":true,"access":"rwm"}]`, func(_ *cfg, h *host) { h.Privileged = true }),
	seen("PublishAllPorts", `"Ports":{"80/tcp"`, func(c *cfg, h *host) { c.ExposedPorts, h.PublishAllPorts = apinetwork.PortSet{port80: {}}, true }),
	seen("ReadonlyRootfs", `"readonly":true`, func(_ *cfg, h *host) { h.ReadonlyRootfs = true }),
	seen("SecurityOpt", `"noNewPrivileges":true`, func(_ *cfg, h *host) { h.SecurityOpt = []string{"no-new-privileges"} }),
	refused("StorageOpt", "--storage-opt is not supported by the storage driver", func(_ *cfg, h *host) { h.StorageOpt = map[string]string{"size": "1G"} }),
	seen("Tmpfs", `"destination":"/t"`, func(_ *cfg, h *host) { h.Tmpfs = map[string]string{"/t": "size=1m"} }),
	seen("UTSMode", `"namespaces":[{"type":"mount"},{"type":"network"},{"type":"pid"}`, func(_ *cfg, h *host) { h.UTSMode = "host" }),
	{name: "UsernsMode", note: "host, which turns userns-remap off: TestRemapped"},
	seen("ShmSize", `"size=4096"`, func(_ *cfg, h *host) { h.ShmSize = 4096 }),
	seen("Sysctls", `"net.ipv4.ip_forward":"1"`, func(_ *cfg, h *host) { h.Sysctls = map[string]string{"net.ipv4.ip_forward": "1"} }),
	validated("Runtime", "unknown or invalid runtime name: x", func(_ *cfg, h *host) { h.Runtime = "x" }),
	seen("Umask", `"umask":63`, func(_ *cfg, h *host) { h.Umask = ptr(uint32(0o77)) }),
	refused("Isolation", "linux does not support hyperv isolation", func(_ *cfg, h *host) { h.Isolation = "hyperv" }),
	seen("CpuShares", `"shares":512`, func(_ *cfg, h *host) { h.CPUShares = 512 }),
	seen("Memory", `"limit":33554432`, func(_ *cfg, h *host) { h.Memory = 32 << 20 }),
	seen("NanoCpus", `"quota":50000`, func(_ *cfg, h *host) { h.NanoCPUs = 5e8 }),
	seen("CgroupParent", `"cgroupsPath":"/other/`, func(_ *cfg, h *host) { h.CgroupParent = "/other" }),
	{name: "BlkioWeight", note: "honoured where the kernel has it, else discarded with a warning"},
	{name: "BlkioWeightDevice", note: "honoured where the kernel has it, else discarded with a warning"},
	seen("BlkioDeviceReadBps", `"throttleReadBpsDevice":[{"major":1,"minor":3,"rate":7}]`, func(_ *cfg, h *host) { h.BlkioDeviceReadBps = throttle }),
	seen("BlkioDeviceWriteBps", `"throttleWriteBpsDevice":[{"major":1,"minor":3,"rate":7}]`, func(_ *cfg, h *host) { h.BlkioDeviceWriteBps = throttle }),
	seen("BlkioDeviceReadIOps", `"throttleReadIOPSDevice":[{"major":1,"minor":3,"rate":7}]`, func(_ *cfg, h *host) { h.BlkioDeviceReadIOps = throttle }),
	seen("BlkioDeviceWriteIOps", `"throttleWriteIOPSDevice":[{"major":1,"minor":3,"rate":7}]`, func(_ *cfg, h *host) { h.BlkioDeviceWriteIOps = throttle }),
	seen("CpuPeriod", `"period":20000`, func(_ *cfg, h *host) { h.CPUPeriod = 20000 }),
	seen("CpuQuota", `"quota":7000`, func(_ *cfg, h *host) { h.CPUQuota = 7000 }),
	seen("CpuRealtimePeriod", `"realtimePeriod":9`, func(_ *cfg, h *host) { h.CPURealtimePeriod = 9 }),
	seen("CpuRealtimeRuntime", `"realtimeRuntime":9`, func(_ *cfg, h *host) { h.CPURealtimeRuntime = 9 }),
	seen("CpusetCpus", `"cpus":"0"`, func(_ *cfg, h *host) { h.CpusetCpus = "0" }),
	seen("CpusetMems", `"mems":"0"`, func(_ *cfg, h *host) { h.CpusetMems = "0" }),
	seen("Devices", `"path":"/dev/n"`, func(_ *cfg, h *host) {
		h.Devices = []container.DeviceMapping{{PathOnHost: "/dev/null", PathInContainer: "/dev/n"}}
	}),
	seen("DeviceCgroupRules", `{"allow":true,"type":"c","major":7,"access":"rmw"}`, func(_ *cfg, h *host) { h.DeviceCgroupRules = []string{"c 7:* rmw"} }),
	testedBy("DeviceRequests", "TestDescribedDevices"),
	seen("MemoryReservation", `"reservation":16777216`, func(_ *cfg, h *host) { h.MemoryReservation = 16 << 20 }),
	seen("MemorySwap", `"swap":50331648`, func(_ *cfg, h *host) { h.Memory, h.MemorySwap = 32<<20, 48<<20 }),
	{name: "MemorySwappiness", note: "honoured with cgroups v1, which alone have it, else discarded with a warning"},
	{name: "OomKillDisable", note: "honoured with cgroups v1, which alone have it, else discarded with a warning"},
	seen("PidsLimit", `"pids":{"limit":9}`, func(_ *cfg, h *host) { h.PidsLimit = ptr(int64(9)) }),
	seen("Ulimits", `{"type":"RLIMIT_CORE","hard":0,"soft":0}`, func(_ *cfg, h *host) { h.Ulimits = []*container.Ulimit{{Name: "core"}} }),
	refused("CpuCount", "linux does not support a CPU count", func(_ *cfg, h *host) { h.CPUCount = 1 }),
	refused("CpuPercent", "linux does not support a CPU count or percent", func(_ *cfg, h *host) { h.CPUPercent = 1 }),
	refused("IOMaximumIOps", "Invalid QoS settings", func(_ *cfg, h *host) { h.IOMaximumIOps = 1 }),
	refused("IOMaximumBandwidth", "Invalid QoS settings", func(_ *cfg, h *host) { h.IOMaximumBandwidth = 1 }),
	seen("Mounts", `"destination":"/m"`, func(_ *cfg, h *host) { h.Mounts = []mount.Mount{{Type: mount.TypeTmpfs, Target: "/m"}} }),
	seen("MaskedPaths", `"maskedPaths":["/x"]`, func(_ *cfg, h *host) { h.MaskedPaths = []string{"/x"} }),
	seen("ReadonlyPaths", `"readonlyPaths":["/x"]`, func(_ *cfg, h *host) { h.ReadonlyPaths = []string{"/x"} }),
	seen("Init", `"/sbin/docker-init"`, func(_ *cfg, h *host) { h.Init = ptr(true) }),
}

var throttle = []*blkiodev.ThrottleDevice{{Path: "/dev/null", Rate: 7}}

// fieldsOf lists the fields of an API's type by their names in JSON.
func fieldsOf(typ reflect.Type) (names []string) {
	for f := range typ.Fields() {
		if f.Anonymous {
			names = append(names, fieldsOf(f.Type)...)
			continue
		}
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name == "" {
			name = f.Name
		}
		names = append(names, name)
	}
	return names
}

// TestEveryField sets each field of the API's create request and checks its effect. No field may be accepted
// and silently ignored.
func TestEveryField(t *testing.T) {
	listed := 0
	for _, part := range []struct {
		title string
		typ   reflect.Type
		rows  []field
	}{{"Config", reflect.TypeFor[container.Config](), configFields}, {"HostConfig", reflect.TypeFor[container.HostConfig](), hostFields}} {
		var rows []string
		for _, f := range part.rows {
			rows = append(rows, f.name)
			limited := f.note != "" || f.refusal != "" && !f.onlyInvalid
			if limited {
				listed++
			}
			if name := part.title + "." + f.name; fieldsupport.Covers(fieldsupport.Container(), name) != limited {
				t.Errorf("%s: fieldsupport.Container covers it wrongly or not at all", name)
			}
		}
		if diff := cmp.Diff(fieldsOf(part.typ), rows); diff != "" {
			t.Errorf("%s: the API has other fields than the table:\n%s", part.title, diff)
		}
	}
	if n := len(fieldsupport.Container()); n != listed {
		t.Errorf("fieldsupport.Container has %d fields, want %d", n, listed)
	}
	tests := testsHere(t)
	r := newRig(t)
	plain := r.effectiveConfig(t, field{set: func(*cfg, *host) {}})
	for _, f := range append(configFields, hostFields...) {
		switch {
		case f.test != "" && !strings.Contains(tests, "func "+f.test+"("):
			t.Errorf("%s: there is no %s", f.name, f.test)
		case f.refusal != "":
			if _, err := r.tryCreate([]string{"true"}, f.request); err == nil || !strings.Contains(err.Error(), f.refusal) {
				t.Errorf("%s: %v, want %s", f.name, err, f.refusal)
			}
		case f.contains != "":
			if got := r.effectiveConfig(t, f); !strings.Contains(got, f.contains) || strings.Contains(plain, f.contains) {
				t.Errorf("%s: %s is missing, or also present without the field:\n%s", f.name, f.contains, got)
			}
		}
	}
}

func (f field) request(q *CreateRequest) {
	q.Request.HostConfig.CgroupnsMode = "host" // on every kernel
	f.set(q.Request.Config, q.Request.HostConfig)
}

func testsHere(t *testing.T) (all string) {
	files, err := filepath.Glob("*_test.go")
	for _, file := range files {
		text, readErr := os.ReadFile(file)
		if err != nil || readErr != nil {
			t.Fatal(err, readErr)
		}
		all += string(text)
	}
	return all
}

var containerIDs = regexp.MustCompile(`[0-9a-f]{64}`)

// effectiveConfig creates a container with a field set, and returns its OCI spec, network request and log
// configuration as JSON.
func (r *rig) effectiveConfig(t *testing.T, f field) string {
	t.Helper()
	id, err := r.tryCreate([]string{"true"}, f.request)
	if err != nil {
		t.Errorf("%s: %v", f.name, err)
		return ""
	}
	ctx := r.deps.namespaced(t.Context())
	kept, err := r.find(id)
	r.must(err)
	rec := kept.View()
	r.must(os.MkdirAll(filepath.Join(rec.RunDir, "rootfs"), 0o711))
	binds, err := r.deps.storage.Mount(ctx, &rec)
	r.must(err)
	_, users, err := r.deps.bundles.Build(ctx, rec, "", binds)
	r.must(err)
	users.Close()
	config, err := os.ReadFile(filepath.Join(rec.RunDir, "config.json"))
	r.must(err)
	var oci specs.Spec
	r.must(json.Unmarshal(config, &oci))
	oci.Linux.Seccomp = nil // long, and determined by the profile
	text, err := json.Marshal(map[string]any{"Spec": oci, "Network": r.deps.endpoints.Request(rec), "Mode": rec.HostConfig.NetworkMode, "Log": r.deps.bundles.Output(rec)})
	r.must(err)
	r.must(bundle.Remove(rec.RunDir))
	r.must(r.Remove(t.Context(), id, RemoveOptions{Volumes: true}))
	return containerIDs.ReplaceAllString(string(text), "ID")
}

func TestNetworkDisabled(t *testing.T) {
	r := newRig(t)
	id := r.create(nil, func(q *CreateRequest) {
		q.Request.Config.NetworkDisabled, q.Request.HostConfig.NetworkMode = true, "host"
	})
	if mode := r.inspect(id).HostConfig.NetworkMode; !mode.IsNone() {
		t.Errorf("network mode = %s, want none", mode)
	}
}

// TestChecksAtCreate checks that a request that can never work is refused at creation, with Docker's message.
// An empty command is accepted, since the start reports it.
func TestChecksAtCreate(t *testing.T) {
	r := newRig(t)
	other := r.create(nil, nil)
	for want, change := range map[string]func(*CreateRequest){
		"image with reference busybox:1 was found but does not provide the specified platform": func(q *CreateRequest) { q.Platform = &ocispec.Platform{OS: "windows"} },
		"conflicting options: port exposing and the container type network mode": func(q *CreateRequest) {
			q.Request.Config.ExposedPorts, q.Request.HostConfig.NetworkMode = apinetwork.PortSet{port80: {}}, container.NetworkMode("container:"+other)
		},
		"conflicting options: port publishing and the container type network mode": func(q *CreateRequest) {
			q.Request.Config.ExposedPorts, q.Request.HostConfig.PublishAllPorts = apinetwork.PortSet{port80: {}}, true
			q.Request.HostConfig.NetworkMode = container.NetworkMode("container:" + other)
		},
		"invalid network mode: invalid container format":  func(q *CreateRequest) { q.Request.HostConfig.NetworkMode = "container" },
		"invalid specification: destination can't be '/'": func(q *CreateRequest) { q.Request.HostConfig.Tmpfs = map[string]string{"/": ""} },
		"invalid mount path: 'x' mount path must be abso": func(q *CreateRequest) { q.Request.HostConfig.Tmpfs = map[string]string{"x": ""} },
	} {
		if _, err := r.tryCreate(nil, change); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
	if err := r.Start(t.Context(), r.create([]string{""}, nil)); err == nil || !strings.Contains(err.Error(), "executable file not found") {
		t.Errorf("an empty command starts with %v", err)
	}
	id := r.create(nil, func(q *CreateRequest) {
		q.Request.HostConfig.Tmpfs = map[string]string{"/t/": ""}
		q.Request.HostConfig.Mounts = []mount.Mount{{Type: mount.TypeTmpfs, Target: "/m"}}
	})
	if m := r.inspect(id).Mounts; len(m) != 1 || m[0].Destination != "/m" {
		t.Errorf("its mounts are %+v", m)
	}
}
