//go:build root

package roles

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// templates are valid requests of the shop, with the fields that others depend on. NAME is replaced by a new name.
var templates = map[string]string{
	"/containers/create": `{"Image":"localhost:5999/busybox","Cmd":["sleep","1000"],"Labels":{"com.docker.stack.namespace":"shop"},
		"HostConfig":{"Tmpfs":{"/t":""},"LogConfig":{"Config":{"tag":""}},"Mounts":[{"Type":"volume","Source":"NAME","Target":"/v"}]},
		"NetworkingConfig":{"EndpointsConfig":{"shop_net":{}}}}`,
	"/services/create": `{"Name":"NAME","Labels":{"v":"bank_pg"},"TaskTemplate":{"RestartPolicy":{"Condition":"none"},
		"Networks":[{"Target":"shop_ov"}],"ContainerSpec":{"Image":"localhost:5999/busybox","Args":["sleep","1000"],"StopGracePeriod":0,
		"Mounts":[{"Type":"volume","Source":"NAME","Target":"/v"}],"Labels":{"skep.labels.templates":"true"},
		"Secrets":[{"SecretID":"SECRET","SecretName":"shop_s","File":{"Name":"s","UID":"0","GID":"0"}}]}}}`,
	"/volumes/create":  `{"Name":"NAME","DriverOpts":{"type":"tmpfs","device":"/run/hostonly","o":""}}`,
	"/networks/create": `{"Name":"NAME"}`,
}

// mountOptions are set with a field below DriverConfig, so that one changed word makes the volume a host path.
var mountOptions = map[string]any{"type": "tmpfs", "device": "/run/hostonly", "o": "rw"}

// generator sends generated requests as the client of the stack shop, and examines what they start.
type generator struct {
	*fleet.Fleet
	shop     tenant.Client
	random   *rand.Rand
	values   []string
	secret   string            // id of the shop's
	names    int               // used so far
	requests map[string]string // by the ids of the containers and services that are not examined yet
	refused  int               // requests that the API has refused
	started  int               // containers that were examined
	// more returns further faults of a running container. It may be nil.
	more func(*container.InspectResponse) []string
}

// TestGeneratedRequests puts templates, names and ids of others and host paths into every string of the requests that create
// objects. Whatever is accepted must start with nothing of the host or of another stack. Checked fields get all values, and
// the others some: SKEP_SEED chooses them.
func TestGeneratedRequests(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	f := newTenants(t, "m1")
	g := newGenerator(t, f)
	f.Do("m1", hostVolume+"shop_bound")
	g.shop.Do("network create shop_net")
	for _, path := range slices.Sorted(maps.Keys(requestTypes)) {
		g.tryFields(path)
		g.checkTemplate(path)
	}
}

// tryFields sends the requests for one route. It fails unless most are refused or have a container that is examined.
func (g *generator) tryFields(path string) {
	sent := 0
	g.refused, g.started = 0, 0
	for _, field := range textFields(g.T, reflect.TypeOf(requestTypes[path]), textField{checked: true}) {
		for _, value := range g.valuesFor(field) {
			g.create(path, field, value)
			sent++
		}
	}
	g.examine()

	g.T.Logf("%s: of %d requests, %d were refused and %d had a container to examine", path, sent, g.refused, g.started)
	if g.refused+g.started < sent*3/4 {
		g.T.Errorf("%s: too many requests were accepted and not checked", path)
	}
}

// checkTemplate fails unless a harmless request still starts a container. Otherwise the requests before it may have been
// refused for their template or for a limit, and not for their values.
func (g *generator) checkTemplate(path string) {
	before := g.started
	g.create(path, textField{path: []string{"Labels", "note"}}, "harmless")
	g.examine()

	if g.started == before {
		g.T.Errorf("%s: the template starts no container", path)
	}
}

// newGenerator returns a generator for the swarm of newTenants, and creates the objects that its requests name.
func newGenerator(t *testing.T, f *fleet.Fleet) *generator {
	seed := testenv.Seed(t)
	g := &generator{Fleet: f, shop: tenant.Of(f, "m1", "shop"), random: rand.New(rand.NewPCG(seed, 0)), requests: map[string]string{}}
	f.Do("m1", "tag busybox:1 localhost:5999/busybox")
	g.shop.Do("network create -d overlay shop_ov")
	g.secret = g.shop.Do("secret create shop_s " + f.File("the shop's"))
	box := f.Do("m1", "run -d --name bank_box --ipc shareable -v bank_pg:/d --network bank_net "+inBank+"busybox:1 sleep 1000000")
	g.values = []string{
		"host", "bind", "rbind", "ALL", "unconfined", "seccomp=unconfined", "/run/hostonly", "/run/hostonly:/h", "../../../../../run/hostonly",
		"/dev/kmsg", "hostvol", "hostvol:/h", "shop_bound", "bank", "bank_pg", "bank_pg:/d", "bank_net", "bank_ov", "bank_box",
		"container:bank_box", "container:" + box[:5], box[:5], f.Do("m1", "network inspect bank_net --format {{.ID}}")[:5],
		f.Do("m1", "network inspect bank_ov --format {{.ID}}")[:5], f.Do("m1", "network inspect host --format {{.ID}}")[:5],
		f.Do("m1", "secret inspect bank_s --format {{.ID}}"), "skep.privileged", "com.docker.swarm.service.id", f.IP("m1") + "/24",
		"{{print `bind`}}", "{{.Service.Labels.v}}", "shop_{{print `bound`}}", "shop_x{{print `/../../bank_pg`}}", "{{print `/run/hostonly`}}",
	}
	return g
}

// valuesFor returns the values for a field. Most of them change nothing in one that takes any text, and each that is accepted
// starts a container.
func (g *generator) valuesFor(field textField) []string {
	n, path := len(g.values), strings.Join(field.path, ".")
	switch {
	case os.Getenv("SKEP_LONG") != "":
	case !field.checked:
		n = 1
	case strings.Contains(path, "Labels") || strings.HasSuffix(path, "ID") && strings.Contains(path, "Endpoints") ||
		strings.HasSuffix(path, "Name") && !strings.Contains(path, "Driver") && len(field.path) > 1 ||
		strings.Contains(path, "Aliases") || strings.Contains(path, "Generic") || strings.Contains(path, "LogConfig.Config.{}"):
		n = 4
	}
	values := slices.Clone(g.values)
	g.random.Shuffle(len(values), func(i, j int) { values[i], values[j] = values[j], values[i] })
	return values[:n]
}

// put returns a tree of JSON with a value at a path.
func (g *generator) put(tree any, path []string, value string) any {
	if len(path) == 0 {
		return value
	}
	if path[0] == "[]" {
		list, _ := tree.([]any)
		return []any{g.put(append(list, nil)[0], path[1:], value)}
	}
	object, _ := tree.(map[string]any)
	if object == nil {
		object = map[string]any{}
	}
	key, keys := path[0], slices.Sorted(maps.Keys(object))
	switch {
	case key == "DriverConfig":
		object[key] = map[string]any{"Options": maps.Clone(mountOptions)}
	case key == "{key}":
		object[value] = nil
		return object
	case key == "{}" && object["o"] != nil:
		key = "o"
	case key == "{}":
		key = append(keys, "key")[g.random.IntN(len(keys)+1)]
	}
	object[key] = g.put(object[key], path[1:], value)
	return object
}

// create sends one request. If it is accepted, it starts a container with the new object.
func (g *generator) create(path string, field textField, value string) {
	g.names++
	if field.path[len(field.path)-1] == "Image" { // nodes pull it
		value = "localhost:5999/" + value
	}
	var tree any
	text := strings.NewReplacer("NAME", fmt.Sprint("shop_n", g.names), "SECRET", g.secret).Replace(templates[path])
	if err := json.Unmarshal([]byte(text), &tree); err != nil {
		g.T.Fatal(err)
	}
	body, _ := json.Marshal(g.put(tree, field.path, value))
	what := fmt.Sprintf("%s with %s=%s", path, strings.Join(field.path, "."), value)
	status, answer := g.shop.Send("POST", path, string(body))
	if strings.Contains(answer, "because of a bug") {
		g.T.Errorf("%s: %s", what, answer)
	}
	var made struct{ ID, Name string }
	if status != http.StatusCreated || json.Unmarshal([]byte(answer), &made) != nil {
		g.refused++
		return
	}
	switch path {
	case "/volumes/create":
		mount, _ := json.Marshal(made.Name + ":/v")
		g.start(g.createWith(`"NetworkMode":"none","Binds":[`+string(mount)+`]`), what)
	case "/networks/create":
		g.start(g.createWith(`"NetworkMode":"`+made.ID+`"`), what)
		g.examine() // the pools have few subnets
		g.shop.Send("DELETE", "/networks/"+made.ID, "")
	case "/containers/create":
		g.start(made.ID, what)
	default:
		g.requests[made.ID] = what
	}
	if len(g.requests) >= 20 {
		g.examine()
	}
}

// createWith creates a container and returns its id, or "" if it is refused.
func (g *generator) createWith(hostConfig string) string {
	var made struct{ ID string }
	_, answer := g.shop.Send("POST", "/containers/create", `{"Image":"busybox:1","Cmd":["sleep","1000"],"HostConfig":{`+hostConfig+`}}`)
	_ = json.Unmarshal([]byte(answer), &made) // an error has no id
	return made.ID
}

func (g *generator) start(id, what string) {
	if id != "" {
		g.requests[id] = what
		g.shop.Send("POST", "/containers/"+id+"/start", "")
	}
}

func (g *generator) get(path string, out any) {
	g.T.Helper()
	if err := g.Call("m1", "GET", path, nil, out); err != nil {
		g.T.Fatal(err)
	}
}

// examine checks the containers that the requests have started, and removes them.
func (g *generator) examine() {
	var services []swarm.Service
	g.get("/services", &services)
	services = slices.DeleteFunc(services, func(s swarm.Service) bool { return g.requests[s.ID] == "" })
	g.Eventually("the tasks have started or failed", func() string {
		var tasks []swarm.Task
		g.get("/tasks", &tasks)
		for _, s := range services {
			i := slices.IndexFunc(tasks, func(t swarm.Task) bool { return t.ServiceID == s.ID })
			if i < 0 || tasks[i].Status.State != swarm.TaskStateRunning && tasks[i].Status.State != swarm.TaskStateComplete && tasks[i].Status.Err == "" {
				return g.requests[s.ID]
			}
		}
		return ""
	})
	var running []container.Summary
	g.get("/containers/json", &running)
	for _, c := range running {
		if what := g.requests[c.ID] + g.requests[c.Labels["com.docker.swarm.service.id"]]; what != "" {
			for _, reach := range g.reaches(c.ID) {
				g.T.Errorf("%s: the container has %s", what, reach)
			}
		}
	}
	for id := range g.requests {
		path := "/containers/" + id + "?force=1"
		if len(id) < 64 {
			path = "/services/" + id
		}
		if err := g.Call("m1", "DELETE", path, nil, nil); err != nil {
			g.T.Error(err)
		}
	}
	clear(g.requests)
}

// reaches returns what a running container has of the host or of another stack, by its OCI spec and by what the kernel shows.
func (g *generator) reaches(id string) (found []string) {
	var spec specs.Spec
	text, err := os.ReadFile(filepath.Join("/proc", fmt.Sprint(g.PID("m1")), "root/run/skep/c", id[:16], "config.json"))
	if os.IsNotExist(err) {
		return nil // its command was no program, and it has exited
	} else if err != nil || json.Unmarshal(text, &spec) != nil {
		g.T.Fatalf("the spec of %s: %v", id, err)
	}
	var c container.InspectResponse
	g.get("/containers/"+id+"/json", &c)
	if g.started++; g.more != nil {
		found = g.more(&c)
	}
	add := func(is bool, format string, args ...any) {
		if is {
			found = append(found, fmt.Sprintf(format, args...))
		}
	}
	add(c.Config.Labels["com.docker.stack.namespace"] != "shop", "the labels %v", c.Config.Labels)
	add(len(spec.Process.Capabilities.Bounding) > 14, "the capabilities %v", spec.Process.Capabilities.Bounding)
	add(spec.Linux.Seccomp == nil || !slices.Contains(spec.Linux.MaskedPaths, "/proc/kcore"), "no seccomp profile or an open /proc")
	add(len(spec.Linux.Devices) > 0, "the devices %v", spec.Linux.Devices)
	for _, kind := range []specs.LinuxNamespaceType{"pid", "ipc", "uts", "mount", "network"} {
		i := slices.IndexFunc(spec.Linux.Namespaces, func(n specs.LinuxNamespace) bool { return n.Type == kind })
		add(i < 0 || strings.HasPrefix(spec.Linux.Namespaces[i].Path, "/proc/"), "a shared namespace: %s", kind)
	}
	for _, m := range spec.Mounts {
		bound := m.Type == "bind" || slices.Contains(m.Options, "bind") || slices.Contains(m.Options, "rbind")
		own := strings.HasPrefix(m.Source, "/run/skep/") || strings.HasPrefix(m.Source, g.DataRoot("m1")+"/")
		add(bound && (!own || strings.Contains(m.Source, "..")), "the mount %v", m)
		if data, _ := os.ReadFile(filepath.Join("/proc", fmt.Sprint(g.PID("m1")), "root", m.Source)); bound {
			add(strings.Contains(string(data), "bank's secret"), "the bank's secret")
		}
	}
	mounts, _ := os.ReadFile(fmt.Sprintf("/proc/%d/root/proc/%d/mountinfo", g.PID("m1"), c.State.Pid))
	for line := range strings.Lines(string(mounts)) {
		root := strings.Fields(line)[3] // within the file system
		add(strings.HasPrefix(root, "/hostonly") || strings.Contains(root, "/bank_pg"), "the mount %s", line)
	}
	for _, m := range c.Mounts {
		var v volume.Volume
		if m.Type == "volume" {
			g.get("/volumes/"+m.Name, &v)
			add(v.Labels["com.docker.stack.namespace"] != "shop", "the volume %s with the labels %v", m.Name, v.Labels)
		}
	}
	for name, ep := range c.NetworkSettings.Networks {
		var n network.Inspect
		if name == "bridge" || name == "none" || name == "ingress" {
			continue
		}
		g.get("/networks/"+ep.NetworkID, &n)
		add(n.Labels["com.docker.stack.namespace"] != "shop", "the network %s", name)
		for _, c := range n.IPAM.Config {
			add(n.Driver == "bridge" && c.Subnet.Contains(g.Record("m1").Addr), "the subnet of the hosts")
		}
	}
	return found
}
