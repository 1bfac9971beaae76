package hosts

import (
	"encoding/json"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/fieldsupport"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/node/agent"
)

// field describes how skep handles a field of the service spec, or all fields below a path. Either the text
// in appears in the spec of a task's container, or the test named by covers it, or it is refused with an
// error that contains no, or it has no or a limited effect for the reason in note.
type field struct {
	path string
	set  func(*api.ServiceSpec)
	in   string
	by   string
	no   string
	note string
}

type (
	spec = api.ServiceSpec
	cont = api.ContainerSpec
)

func ptr[T any](v T) *T { return &v }

// containerField returns a field of ContainerSpec that shows in the task's container.
func containerField(path, in string, set func(*cont)) field {
	return field{path: inContainer + path, in: in, set: func(s *spec) { set(s.TaskTemplate.ContainerSpec) }}
}

func specField(path, in string, set func(*spec)) field { return field{path: path, in: in, set: set} }

func testedBy(path, by string) field { return field{path: path, by: by} }

func refused(path, words string, set func(*spec)) field {
	return field{path: path, no: words, set: set}
}

// mounted returns a field of a mount.
func mounted(path, in string, m mount.Mount) field {
	m.Target = "/m"
	return containerField("Mounts."+path, in, func(c *cont) { c.Mounts = []mount.Mount{m} })
}

func privileged(path, in string, p api.Privileges) field {
	return containerField("Privileges."+path, in, func(c *cont) { c.Privileges = &p })
}

func selinux(path, in string, of api.SELinuxContext) field {
	f := privileged("SELinuxContext."+path, `"SecurityOpt":["label=`+in+`"]`, api.Privileges{SELinuxContext: &of})
	f.note = "honoured where the node has SELinux, and its daemon `--selinux-enabled`; ignored elsewhere, as by Docker"
	return f
}

func probed(path, in string, h container.HealthConfig) field {
	h.Test = []string{"CMD", "true"}
	return containerField("Healthcheck."+path, in, func(c *cont) { c.Healthcheck = &h })
}

func given(path, in string, r api.ResourceRequirements) field {
	return specField("TaskTemplate.Resources."+path, in, func(s *spec) { s.TaskTemplate.Resources = &r })
}

const inContainer = "TaskTemplate.ContainerSpec."

// fields lists all fields of the service spec, in the API's order.
var fields = []field{
	specField("Name", `"com.docker.swarm.service.name":"bees"`, func(s *spec) { s.Name = "bees" }),
	specField("Labels", `"Env":["A=honey"]`, func(s *spec) {
		s.Labels, s.TaskTemplate.ContainerSpec.Env = map[string]string{"is": "honey"}, []string{"A={{.Service.Labels.is}}"}
	}),
	containerField("Image", `"Image":"busybox:2"`, func(c *cont) { c.Image = "busybox:2" }),
	containerField("Labels", `"bee":"7"`, func(c *cont) { c.Labels = map[string]string{"bee": "7"} }),
	containerField("Command", `"Entrypoint":["ls"]`, func(c *cont) { c.Command = []string{"ls"} }),
	containerField("Args", `"Cmd":["-l"]`, func(c *cont) { c.Args = []string{"-l"} }),
	containerField("Hostname", `"Hostname":"bee-1"`, func(c *cont) { c.Hostname = "bee-{{.Task.Slot}}" }),
	containerField("Env", `"Env":["B=1"]`, func(c *cont) { c.Env = []string{"B={{.Task.Slot}}"} }),
	containerField("Dir", `"WorkingDir":"/srv"`, func(c *cont) { c.Dir = "/srv" }),
	containerField("User", `"User":"bee"`, func(c *cont) { c.User = "bee" }),
	containerField("Groups", `"GroupAdd":["hive"]`, func(c *cont) { c.Groups = []string{"hive"} }),
	refused(inContainer+"Privileges.CredentialSpec", "a credential spec (--credential-spec)", func(s *spec) {
		s.TaskTemplate.ContainerSpec.Privileges = &api.Privileges{CredentialSpec: &api.CredentialSpec{File: "x"}}
	}),
	selinux("Disable", "disable", api.SELinuxContext{Disable: true}),
	selinux("User", "user:u", api.SELinuxContext{User: "u"}),
	selinux("Role", "role:r", api.SELinuxContext{Role: "r"}),
	selinux("Type", "type:t", api.SELinuxContext{Type: "t"}),
	selinux("Level", "level:l", api.SELinuxContext{Level: "l"}),
	privileged("Seccomp.Mode", `"SecurityOpt":["seccomp=unconfined"]`, api.Privileges{Seccomp: &api.SeccompOpts{Mode: api.SeccompModeUnconfined}}),
	privileged("Seccomp.Profile", `"SecurityOpt":["seccomp={}"]`, api.Privileges{Seccomp: &api.SeccompOpts{Mode: api.SeccompModeCustom, Profile: []byte("{}")}}),
	privileged("AppArmor.Mode", `"SecurityOpt":["apparmor=unconfined"]`, api.Privileges{AppArmor: &api.AppArmorOpts{Mode: api.AppArmorModeDisabled}}),
	privileged("NoNewPrivileges", `"SecurityOpt":["no-new-privileges=true"]`, api.Privileges{NoNewPrivileges: true}),
	containerField("Init", `"Init":true`, func(c *cont) { c.Init = ptr(true) }),
	containerField("StopSignal", `"StopSignal":"SIGINT"`, func(c *cont) { c.StopSignal = "SIGINT" }),
	containerField("TTY", `"Tty":true`, func(c *cont) { c.TTY = true }),
	containerField("OpenStdin", `"OpenStdin":true`, func(c *cont) { c.OpenStdin = true }),
	containerField("ReadOnly", `"ReadonlyRootfs":true`, func(c *cont) { c.ReadOnly = true }),
	mounted("Type", `"Type":"image"`, mount.Mount{Type: mount.TypeImage, Source: Image}),
	mounted("Source", `"Source":"data-1"`, mount.Mount{Type: mount.TypeVolume, Source: "data-{{.Task.Slot}}"}),
	containerField("Mounts.Target", `"Target":"/m-1"`, func(c *cont) { c.Mounts = []mount.Mount{{Type: mount.TypeTmpfs, Target: "/m-{{.Task.Slot}}"}} }),
	mounted("ReadOnly", `"ReadOnly":true`, mount.Mount{Type: mount.TypeTmpfs, ReadOnly: true}),
	{path: inContainer + "Mounts.Consistency", note: "means nothing on Linux"},
	mounted("BindOptions.Propagation", `"Propagation":"rslave"`, bound(mount.BindOptions{Propagation: "rslave"})),
	mounted("BindOptions.NonRecursive", `"NonRecursive":true`, bound(mount.BindOptions{NonRecursive: true})),
	mounted("BindOptions.CreateMountpoint", `"CreateMountpoint":true`, bound(mount.BindOptions{CreateMountpoint: true})),
	mounted("BindOptions.ReadOnlyNonRecursive", `"ReadOnlyNonRecursive":true`, bound(mount.BindOptions{ReadOnlyNonRecursive: true})),
	mounted("BindOptions.ReadOnlyForceRecursive", `"ReadOnlyForceRecursive":true`, bound(mount.BindOptions{ReadOnlyForceRecursive: true})),
	mounted("VolumeOptions.NoCopy", `"NoCopy":true`, volume(mount.VolumeOptions{NoCopy: true})),
	mounted("VolumeOptions.Labels", `"Labels":{"of":"1"}`, volume(mount.VolumeOptions{Labels: map[string]string{"of": "{{.Task.Slot}}"}})),
	mounted("VolumeOptions.Subpath", `"Subpath":"sub"`, volume(mount.VolumeOptions{Subpath: "sub"})),
	testedBy(inContainer+"Mounts.VolumeOptions.DriverConfig.Name", "TestVolumesOfServices"),
	mounted("VolumeOptions.DriverConfig.Options", `"Options":{"o":"1"}`, volume(mount.VolumeOptions{DriverConfig: &mount.Driver{Options: map[string]string{"o": "{{.Task.Slot}}"}}})),
	mounted("ImageOptions.Subpath", `"Subpath":"etc"`, mount.Mount{Type: mount.TypeImage, Source: Image, ImageOptions: &mount.ImageOptions{Subpath: "etc"}}),
	mounted("TmpfsOptions.SizeBytes", `"SizeBytes":7`, tmpfs(mount.TmpfsOptions{SizeBytes: 7})),
	mounted("TmpfsOptions.Mode", `"Mode":448`, tmpfs(mount.TmpfsOptions{Mode: 0o700})),
	mounted("TmpfsOptions.Options", `"Options":[["exec"]]`, tmpfs(mount.TmpfsOptions{Options: [][]string{{"exec"}}})),
	testedBy(inContainer+"Mounts.ClusterOptions", "TestClusterVolumes"),
	containerField("StopGracePeriod", `"StopTimeout":7`, func(c *cont) { c.StopGracePeriod = ptr(7 * time.Second) }),
	containerField("Healthcheck.Test", `"Test":["CMD","true"]`, func(c *cont) { c.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "true"}} }),
	probed("Interval", `"Interval":7000000000`, container.HealthConfig{Interval: 7 * time.Second}),
	probed("Timeout", `"Timeout":7000000000`, container.HealthConfig{Timeout: 7 * time.Second}),
	probed("StartPeriod", `"StartPeriod":7000000000`, container.HealthConfig{StartPeriod: 7 * time.Second}),
	probed("StartInterval", `"StartInterval":7000000000`, container.HealthConfig{StartInterval: 7 * time.Second}),
	probed("Retries", `"Retries":7`, container.HealthConfig{Retries: 7}),
	containerField("Hosts", `"ExtraHosts":["a:10.1.1.1"]`, func(c *cont) { c.Hosts = []string{"10.1.1.1 a"} }),
	containerField("DNSConfig.Nameservers", `"Dns":["10.1.1.1"]`, func(c *cont) {
		c.DNSConfig = &api.DNSConfig{Nameservers: []netip.Addr{netip.MustParseAddr("10.1.1.1")}}
	}),
	containerField("DNSConfig.Search", `"DnsSearch":["hive"]`, func(c *cont) { c.DNSConfig = &api.DNSConfig{Search: []string{"hive"}} }),
	containerField("DNSConfig.Options", `"DnsOptions":["ndots:2"]`, func(c *cont) { c.DNSConfig = &api.DNSConfig{Options: []string{"ndots:2"}} }),
	testedBy(inContainer+"Secrets", "TestSecretsAndConfigs"),
	testedBy(inContainer+"Configs.File", "TestSecretsAndConfigs"),
	refused(inContainer+"Configs.Runtime", "a config for the runtime", func(s *spec) {
		s.TaskTemplate.ContainerSpec.Configs = []*api.ConfigReference{{ConfigID: "c", ConfigName: "c", Runtime: &api.ConfigReferenceRuntimeTarget{}}}
	}),
	testedBy(inContainer+"Configs.ConfigID", "TestSecretsAndConfigs"),
	testedBy(inContainer+"Configs.ConfigName", "TestSecretsAndConfigs"),
	refused(inContainer+"Isolation", "isolation other than default (--isolation)", func(s *spec) { s.TaskTemplate.ContainerSpec.Isolation = "hyperv" }),
	containerField("Sysctls", `"Sysctls":{"net.core.somaxconn":"7"}`, func(c *cont) { c.Sysctls = map[string]string{"net.core.somaxconn": "7"} }),
	containerField("CapabilityAdd", `"CapAdd":["CAP_SYS_ADMIN"]`, func(c *cont) { c.CapabilityAdd = []string{"CAP_SYS_ADMIN"} }),
	containerField("CapabilityDrop", `"CapDrop":["ALL"]`, func(c *cont) { c.CapabilityDrop = []string{"ALL"} }),
	containerField("Ulimits", `"Ulimits":[{"Name":"core","Hard":7,"Soft":7}]`, func(c *cont) { c.Ulimits = []*container.Ulimit{{Name: "core", Hard: 7, Soft: 7}} }),
	containerField("OomScoreAdj", `"OomScoreAdj":7`, func(c *cont) { c.OomScoreAdj = 7 }),
	refused("TaskTemplate.PluginSpec", "the runtime plugin", func(s *spec) {
		s.TaskTemplate = api.TaskSpec{Runtime: api.RuntimePlugin, PluginSpec: &api.RuntimeSpec{Name: "x"}}
	}),
	refused("TaskTemplate.NetworkAttachmentSpec", "mismatched Runtime and *Spec fields", func(s *spec) { s.TaskTemplate.NetworkAttachmentSpec = &api.NetworkAttachmentSpec{} }),
	given("Limits.NanoCPUs", `"NanoCpus":7000000`, api.ResourceRequirements{Limits: &api.Limit{NanoCPUs: 7e6}}),
	given("Limits.MemoryBytes", `"Memory":33554432`, api.ResourceRequirements{Limits: &api.Limit{MemoryBytes: 32 << 20}}),
	given("Limits.Pids", `"PidsLimit":7`, api.ResourceRequirements{Limits: &api.Limit{Pids: 7}}),
	testedBy("TaskTemplate.Resources.Reservations.NanoCPUs", "TestReservationsAreKeptAndFreedOnDeath"),
	given("Reservations.MemoryBytes", `"MemoryReservation":16777216`, api.ResourceRequirements{Reservations: &api.Resources{MemoryBytes: 16 << 20}}),
	refused("TaskTemplate.Resources.Reservations.GenericResources.NamedResourceSpec", "only a number of them can be reserved", func(s *spec) {
		s.TaskTemplate.Resources = &api.ResourceRequirements{Reservations: &api.Resources{GenericResources: []api.GenericResource{{NamedResourceSpec: &api.NamedGenericResource{Kind: "k", Value: "v"}}}}}
	}),
	testedBy("TaskTemplate.Resources.Reservations.GenericResources.DiscreteResourceSpec", "TestGenericResources"),
	given("SwapBytes", `"MemorySwap":50331648`, api.ResourceRequirements{Limits: &api.Limit{MemoryBytes: 32 << 20}, SwapBytes: ptr(int64(16 << 20))}),
	given("MemorySwappiness", `"MemorySwappiness":7`, api.ResourceRequirements{MemorySwappiness: ptr(int64(7))}),
	testedBy("TaskTemplate.RestartPolicy.Condition", "TestRestartConditions"),
	testedBy("TaskTemplate.RestartPolicy.Delay", "TestDelayHoldsTasksThatFailBeforeTheyStart"),
	testedBy("TaskTemplate.RestartPolicy.MaxAttempts", "TestAttemptsStopAndANewSpecResetsThem"),
	testedBy("TaskTemplate.RestartPolicy.Window", "TestAttemptsAgeOutOfTheWindow"),
	testedBy("TaskTemplate.Placement.Constraints", "TestConstraintsOfOneNode"),
	testedBy("TaskTemplate.Placement.Preferences", "TestSpreadPreferences"),
	testedBy("TaskTemplate.Placement.MaxReplicas", "TestMaxReplicasANode"),
	testedBy("TaskTemplate.Placement.Platforms", "TestPlatforms"),
	specField("TaskTemplate.Networks.Target", `"NetworkMode":"host"`, func(s *spec) { s.TaskTemplate.Networks = []api.NetworkAttachmentConfig{{Target: "host"}} }),
	testedBy("TaskTemplate.Networks.Aliases", "TestAliasesAreTheServices"),
	specField("TaskTemplate.Networks.DriverOpts", `"DriverOpts":{"com.docker.network.endpoint.ifname":"bee0"}`, func(s *spec) {
		s.TaskTemplate.Networks = []api.NetworkAttachmentConfig{{Target: "meadow", DriverOpts: map[string]string{"com.docker.network.endpoint.ifname": "bee0"}}}
	}),
	specField("TaskTemplate.LogDriver.Name", `"LogConfig":{"Type":"none"`, func(s *spec) { s.TaskTemplate.LogDriver = &api.Driver{Name: "none"} }),
	specField("TaskTemplate.LogDriver.Options", `"Config":{"max-file":"7"}`, func(s *spec) { s.TaskTemplate.LogDriver = &api.Driver{Options: map[string]string{"max-file": "7"}} }),
	testedBy("TaskTemplate.ForceUpdate", "TestARollingUpdateReplacesAllOneAtATime"),
	{path: "TaskTemplate.Runtime", note: "`container` is taken, and all there is"},
	testedBy("Mode.Replicated", "TestAReplicatedServiceRuns"),
	testedBy("Mode.Global", "TestGlobalServicesFollowTheNodes"),
	testedBy("Mode.ReplicatedJob", "TestAJobRunsSoManyTasksAtATimeUntilAllHaveCompleted"),
	testedBy("Mode.GlobalJob", "TestAGlobalJobRunsOnceOnEachNodeThatWasThere"),
	testedBy("UpdateConfig.Parallelism", "TestAnUpdateIsInParallelWithADelay"),
	testedBy("UpdateConfig.Delay", "TestAnUpdateIsInParallelWithADelay"),
	testedBy("UpdateConfig.FailureAction", "TestAFailedUpdateRollsBack"),
	testedBy("UpdateConfig.Monitor", "TestAnUpdatePausesAtTheFirstFailureAndStaysPaused"),
	testedBy("UpdateConfig.MaxFailureRatio", "TestAnUpdateContinuesThroughFailures"),
	testedBy("UpdateConfig.Order", "TestStartFirstStepByStep"),
	testedBy("RollbackConfig", "TestARollbackThatFailsIsPausedAndNotRolledBack"),
	testedBy("EndpointSpec.Mode", "TestServicesGetAddressesAndPorts"),
	{path: "EndpointSpec.Ports.Name", note: "is a name for people: nothing goes by it"},
	specField("EndpointSpec.Ports.Protocol", `"PortBindings":{"53/udp"`, published(api.PortConfig{Protocol: network.UDP, TargetPort: 53})),
	specField("EndpointSpec.Ports.TargetPort", `"PortBindings":{"54/tcp"`, published(api.PortConfig{TargetPort: 54})),
	specField("EndpointSpec.Ports.PublishedPort", `"HostPort":"8055"`, published(api.PortConfig{TargetPort: 55, PublishedPort: 8055})),
	specField("EndpointSpec.Ports.PublishMode", `"PortBindings":{"56/tcp"`, published(api.PortConfig{TargetPort: 56})),
}

func bound(o mount.BindOptions) mount.Mount {
	return mount.Mount{Type: mount.TypeBind, Source: "/srv", ReadOnly: true, BindOptions: &o}
}

func volume(o mount.VolumeOptions) mount.Mount {
	return mount.Mount{Type: mount.TypeVolume, Source: "v", VolumeOptions: &o}
}

func tmpfs(o mount.TmpfsOptions) mount.Mount {
	return mount.Mount{Type: mount.TypeTmpfs, TmpfsOptions: &o}
}

func published(p api.PortConfig) func(*spec) {
	p.PublishMode = api.PortConfigPublishModeHost
	return func(s *spec) { s.EndpointSpec = &api.EndpointSpec{Ports: []api.PortConfig{p}} }
}

// leaves lists the paths of a type's settable fields. It does not descend into paths that are in rows.
func leaves(typ reflect.Type, at string, rows map[string]bool) (all []string) {
	for typ.Kind() == reflect.Pointer || typ.Kind() == reflect.Slice {
		typ = typ.Elem()
	}
	if rows[at] || typ.Kind() != reflect.Struct || typ.NumField() == 0 || typ == reflect.TypeFor[netip.Addr]() {
		return []string{at}
	}
	for f := range typ.Fields() {
		below := strings.TrimPrefix(at+"."+f.Name, ".")
		if f.Anonymous {
			below = at
		}
		all = append(all, leaves(f.Type, below, rows)...)
	}
	return all
}

// TestEveryFieldOfAService sends each field of a service's spec to a manager and checks its effect on a
// task's container. No field may be accepted and silently ignored, and new fields of the API must be added
// here.
func TestEveryFieldOfAService(t *testing.T) {
	rows, listed := map[string]bool{}, []string{}
	for _, f := range fields {
		rows[f.path], listed = true, append(listed, f.path)
		if limited := f.note != "" || f.no != ""; fieldsupport.Covers(fieldsupport.Service(), f.path) != limited {
			t.Errorf("%s: whether it is among fieldsupport.Service is wrong", f.path)
		}
	}
	for _, o := range fieldsupport.Service() {
		if !slices.ContainsFunc(listed, func(path string) bool { return fieldsupport.Covers([]fieldsupport.Option{o}, path) }) {
			t.Errorf("fieldsupport.Service has %s, which is no field", o.Field)
		}
	}
	if d := cmp.Diff(leaves(reflect.TypeFor[spec](), "", rows), listed); d != "" {
		t.Fatalf("the API has other fields than the table:\n%s", d)
	}
	tests := allTests(t)
	synctest.Test(t, func(t *testing.T) {
		s := New(t, 1, 0)
		defer s.Close()
		s.Hosts[0].Containers.AddImage("busybox:2", agent.Image{})
		if _, err := s.API().Networks.Create(t.Context(), network.CreateRequest{Name: "meadow", Driver: "overlay"}); err != nil {
			t.Fatal(err)
		}
		plain := s.container(t, field{path: "plain", set: func(*spec) {}})
		for _, f := range fields {
			switch {
			case f.by != "" && !tests[f.by]:
				t.Errorf("%s: there is no %s", f.path, f.by)
			case f.no != "":
				if _, err := s.API().Services.Create(t.Context(), f.spec(), control.ServiceOptions{}); err == nil || !strings.Contains(err.Error(), f.no) {
					t.Errorf("%s: %v, want %s", f.path, err, f.no)
				}
			case f.in != "":
				if got := s.container(t, f); !strings.Contains(got, f.in) || strings.Contains(plain, f.in) {
					t.Errorf("%s: %s is missing, or also present without the field:\n%s", f.path, f.in, got)
				}
			}
		}
	})
}

func (f field) spec() spec {
	s := service("some", 1)
	f.set(&s)
	return s
}

// container creates a service with a field set and returns the spec of its task's container.
func (s *Swarm) container(t *testing.T, f field) (made string) {
	t.Helper()
	id, err := s.API().Services.Create(t.Context(), f.spec(), control.ServiceOptions{})
	if err != nil {
		t.Errorf("%s: %v", f.path, err)
		return ""
	}
	Until(t, time.Minute, "a container for "+f.path, func() bool {
		for _, c := range s.Hosts[0].Containers.Running() {
			if c.Labels["com.docker.swarm.service.id"] == id.ID {
				_, req, _ := s.Hosts[0].Containers.Container(c.Labels["com.docker.swarm.task.name"])
				text, err := json.Marshal(req)
				made = string(text)
				return err == nil
			}
		}
		return false
	})
	if err := s.API().Services.Remove(t.Context(), id.ID); err != nil {
		t.Error(err)
	}
	return made
}

// allTests returns the names of this repository's tests.
func allTests(t *testing.T) map[string]bool {
	all := map[string]bool{}
	for _, root := range []string{"../..", "../../../test"} {
		err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := os.ReadFile(path)
			for _, m := range regexp.MustCompile(`(?m)^func (Test\w+)\(`).FindAllSubmatch(text, -1) {
				all[string(m[1])] = true
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return all
}
