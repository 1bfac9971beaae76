package stack

import (
	"context"
	"encoding/json"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/docker/cli/cli/config/configfile"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/cluster"
)

// exportOf returns the export of the stack app with these services, and the networks app_default and app_host.
func exportOf(specs ...swarm.ServiceSpec) *export {
	e := &export{stack: "app", have: &revision.State{}}
	for _, spec := range specs {
		e.services = append(e.services, swarm.Service{Spec: spec})
	}
	for _, name := range []string{"app_default", "app_host"} {
		e.have.Networks = append(e.have.Networks, network.Summary{Network: network.Network{Name: name, Driver: "overlay"}})
	}
	e.have.Services = e.services
	return e
}

func exported(t *testing.T, e *export) (text string, notes []string) {
	t.Helper()
	file, notes, err := e.file(t.Context(), reader.Read)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range notes {
		if !strings.Contains(string(file), "# "+n+"\n") {
			t.Errorf("the note %q is not in a comment of\n%s", n, file)
		}
	}
	return string(file), notes
}

// wantNotes checks that there is one note for each text, in their order.
func wantNotes(t *testing.T, notes []string, texts ...string) {
	t.Helper()
	if !slices.EqualFunc(notes, texts, strings.Contains) {
		t.Errorf("the notes are\n%s\nwant those with\n%s", strings.Join(notes, "\n"), strings.Join(texts, "\n"))
	}
}

var pinnedImage = "busybox:1@sha256:" + strings.Repeat("a", 64)

func webSpec(t *testing.T, fields string) swarm.ServiceSpec {
	t.Helper()
	return stackOf(t, "services: {web: {image: "+pinnedImage+", "+fields+"}}\nconfigs: {c: {content: x}}").Services[0].Spec
}

// otherPlatforms is a registry that knows each image.
type otherPlatforms struct{ client.APIClient }

func (otherPlatforms) DistributionInspect(context.Context, string, client.DistributionInspectOptions) (r client.DistributionInspectResult, _ error) {
	r.Platforms = []ocispec.Platform{{OS: "linux", Architecture: "amd64"}}
	return r, nil
}

func TestTheExportOfDockersServicesChangesNothing(t *testing.T) {
	data, err := os.ReadFile("testdata/docker-services.json")
	if err != nil {
		t.Fatal(err)
	}
	e := exportOf()
	if err := json.Unmarshal(data, &e.services); err != nil {
		t.Fatal(err)
	}
	e.have.Services = e.services
	e.have.NetworkNames = map[string]string{"whkxhb7ojyt47d3uzdgno3x0q": "app_default", "afi883z4rgy4hzikekiyiobhd": "back"}
	for _, s := range e.services {
		c := s.Spec.TaskTemplate.ContainerSpec
		c.Image = pinnedImage
		c.Hosts = []string{"192.0.2.2 b", "192.0.2.1 a"}
		c.Secrets = append(c.Secrets, &swarm.SecretReference{SecretName: "k",
			File: &swarm.SecretReferenceFileTarget{Name: "/run/secrets/k"}})
		s.Spec.TaskTemplate.Placement.Platforms = []swarm.Platform{{OS: "linux", Architecture: "amd64"},
			{OS: "unknown", Architecture: "unknown"}}
	}
	text, notes := exported(t, e)
	wantNotes(t, notes, "create these first: network back, config app_page, secret k, secret app_token.")
	for _, mode := range []string{resolveAlways, resolveChanged, resolveNever} {
		want := stackOf(t, text)
		resolve := func(ctx context.Context, image string) resolvedImage {
			return resolveImage(ctx, otherPlatforms{}, configfile.New(""), image)
		}
		if _, err := pinImages(t.Context(), resolve, want, e.have, false /* sealed */, mode); err != nil {
			t.Fatal(err)
		}
		if p := planFor(want, e.have, false); p.Changes() {
			t.Errorf("with --resolve-image %s:\n%s", mode, told(p))
		}
	}
}

func TestAServiceWithoutAStackKeepsItsNameAndVolumes(t *testing.T) {
	spec := webSpec(t, "")
	spec.Name, spec.TaskTemplate.Networks = "db", []swarm.NetworkAttachmentConfig{{Target: "back"}}
	spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: "volume", Source: "data", Target: "/data"}}
	e := exportOf(spec)
	e.stack = anyStack
	text, notes := exported(t, e)
	wantNotes(t, notes, "a deploy creates STACK_db beside it", "network back")
	got := stackOf(t, text).Services[0].Spec.TaskTemplate
	if got.ContainerSpec.Mounts[0].Source != "data" || got.Networks[0].Target != "back" || !slices.Equal(got.Networks[0].Aliases, []string{"db"}) {
		t.Errorf("the file is\n%s", text)
	}
}

func TestHiddenValuesAreNotExportedAsValues(t *testing.T) {
	spec := webSpec(t, "environment: {a.b: <hidden>, a_b: <hidden>}")
	spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: "volume", Source: "share", Target: "/a",
		VolumeOptions: &mount.VolumeOptions{
			DriverConfig: &mount.Driver{Options: map[string]string{"o": "password=<hidden>"}},
		}}}
	text, notes := exported(t, exportOf(spec))
	wantNotes(t, notes, "Set these variables to deploy the file: SHARE_O, WEB_A_B, WEB_A_B_.")
	_, err := reader.Load(t.Context(), "app", compose.Source{Files: []string{"-"}, Stdin: strings.NewReader(text)})
	if err == nil || strings.Contains(text, "<hidden>") {
		t.Errorf("the file can be deployed without the values:\n%s", text)
	}
	c := stackOf(t, text, "SHARE_O=1", "WEB_A_B=2", "WEB_A_B_=3").Services[0].Spec.TaskTemplate.ContainerSpec
	if !slices.Equal(c.Env, []string{"a.b=2", "a_b=3"}) || plan.DriverOf(c.Mounts[0]).Options["o"] != "1" {
		t.Errorf("the variables have no effect in\n%s", text)
	}
}

func TestExportedConfigsKeepTheirContent(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, c := range []struct{ content, dir, note string }{
		{" a $b\n\tc\n\n", "", "Docker takes the configs for external ones"}, {"\xff$", "", "is binary"}, {"\xff$", "saved", ""},
	} {
		e := exportOf(webSpec(t, "configs: [c]"))
		of := map[string]string{compose.LabelStack: "app", "a": "b"}
		e.configs = []swarm.ConfigSpec{{Annotations: swarm.Annotations{Name: "app_c", Labels: of}, Data: []byte(c.content)}}
		e.have.Configs, e.configDir = []revision.Payload{{Name: "app_c", Labels: of, Sum: revision.ConfigSum([]byte(c.content))}}, c.dir
		text, notes := exported(t, e)
		if c.note == "is binary" {
			wantNotes(t, notes, c.note, "create these first: config app_c")
			continue
		}
		wantNotes(t, notes, slices.DeleteFunc([]string{c.note}, func(n string) bool { return n == "" })...)
		if got := stackOf(t, text).Configs; len(got) != 1 || string(got[0].Data) != c.content || got[0].Name != "app_c" {
			t.Errorf("the configs are %+v in\n%s", got, text)
		}
	}
}

func TestExportedNetworksKeepWhatTheUserHasChosen(t *testing.T) {
	pool := func(subnet, gateway string) []network.IPAMConfig {
		c := network.IPAMConfig{Subnet: netip.MustParsePrefix(subnet)}
		c.Gateway, _ = netip.ParseAddr(gateway)
		return []network.IPAMConfig{c}
	}
	for _, c := range []struct {
		has, want []network.IPAMConfig
		notes     []string
	}{
		{has: pool("10.0.1.0/24", "10.0.1.1"), notes: []string{"skips the subnet 10.0.1.0/24"}},
		{has: pool("192.0.2.0/24", "192.0.2.1"), want: pool("192.0.2.0/24", "")},
		{pool("10.0.1.0/24", "10.0.1.9"), pool("10.0.1.0/24", "10.0.1.9"),
			[]string{"network app_default: Docker ignores ipam.config."}},
	} {
		e := exportOf(webSpec(t, ""))
		n := &e.have.Networks[0]
		n.IPAM.Config, n.Internal, n.Attachable, n.Labels = c.has, true, true,
			map[string]string{compose.LabelStack: "app", "a": "b"}
		n.Options = map[string]string{"encrypted": "", "com.docker.network.driver.overlay.vxlanid_list": "4097"}
		text, notes := exported(t, e)
		wantNotes(t, notes, c.notes...)
		want := []network.CreateRequest{{
			Name: n.Name, Driver: "overlay", Internal: true, Attachable: true, Labels: n.Labels,
			Options: map[string]string{"encrypted": ""},
		}}
		if c.want != nil {
			want[0].IPAM = &network.IPAM{Driver: "default", Config: c.want}
		}
		if diff := cmp.Diff(want, stackOf(t, text).Networks, cmpopts.EquateEmpty(),
			cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{})); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
}

func TestAnExportSaysWhatDiffers(t *testing.T) {
	spec := webSpec(t, "group_add: [video], deploy: {mode: global-job, labels: {skep.schedule: '@daily'}}")
	spec.TaskTemplate.ContainerSpec.Image, spec.TaskTemplate.Networks = "skep/whoami:latest", nil
	e := exportOf(spec)
	deployed := compose.Service{Name: "web", Spec: spec, Built: true, After: []compose.After{{Service: "db"}}}
	e.have.Contents = []revision.Content{{Stack: &compose.Stack{Services: []compose.Service{deployed}}}}
	e.have.Services = append(e.have.Services, swarm.Service{Spec: swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "app_db"}}})
	_, notes := exported(t, e)
	wantNotes(t, notes, "--prune removes", "it joins app_default", "lacks depends_on", "lacks build", "--resolve-image never",
		"Docker ignores group_add, the label skep.schedule.", "Docker 20.10 cannot deploy jobs")
}

func TestANoteCannotEndItsComment(t *testing.T) {
	spec := webSpec(t, "")
	spec.TaskTemplate.ContainerSpec.Isolation = "a\ninclude: [b]\u2028include: [b]"
	text, notes := exported(t, exportOf(spec))
	wantNotes(t, notes, "service web: the file cannot say isolation: a deploy changes it from a?include")
	stackOf(t, text)
}

func TestTheExtensionHasOnlyItsOwnFields(t *testing.T) {
	const text = "services: {web: {image: a, x-skep: {group_add: [video], env_file: [e.env], healthcheck: {retries: 2}}}}"
	p, err := reader.Load(t.Context(), "app", compose.Source{Files: []string{"-"}, Stdin: strings.NewReader(text)})
	if err != nil {
		t.Fatal(err)
	}
	if want := []string{"services.web.env_file", "services.web.healthcheck.retries"}; !slices.Equal(p.Ignored, want) {
		t.Errorf("%q are ignored, want %q", p.Ignored, want)
	}
}

func TestAnExportNamesLimitedAuthorsAndKeepsHiddenLogOptionsOut(t *testing.T) {
	author := &cluster.Author{Name: "alice", ClientRights: cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"app"}}}
	text, notes := exported(t, exportOf(swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: "app_web", Labels: map[string]string{compose.LabelStack: "app", "skep.author": author.Label()}},
		TaskTemplate: swarm.TaskSpec{
			ContainerSpec: &swarm.ContainerSpec{Image: "web"},
			LogDriver:     &swarm.Driver{Name: "loki", Options: map[string]string{"loki-url": "<hidden>"}},
		},
	}))
	if !strings.HasPrefix(notes[0], "service app_web: written by alice") || !strings.Contains(text, "the value was hidden from the export") {
		t.Errorf("the file is\n%s", text)
	}
}
