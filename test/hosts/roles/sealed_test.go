//go:build root

package roles

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// sealedLabels are labels that reach over the border of a stack, beside some that do not.
var sealedLabels = [][2]string{
	{"skep.http.host", "bank.test"}, {"skep.http.host", "shop.test"}, {"skep.weight", "bank_web=50"}, {"skep.middlewares", "shared"},
	{"traefik.http.routers.r.rule", "Host(`bank.test`)"}, {"skep.author", "admin"}, {"skep.hook.of", "x"}, {"skep.keep-data", "true"},
	{"com.docker.stack.namespace", "bank"}, {"skep.publish.float", "10.255.0.9"},
}

// sealedGenerator sends the generator's requests as the client of a sealed stack or as an admin.
type sealedGenerator struct {
	*generator
	client, admin tenant.Client
	fields        map[string][]textField // by path
}

// TestRandomCommandsKeepASeal lets the client of a sealed stack and an admin create, update and roll back services with
// generated specs. Each container must obey the seal, and nothing outside may change. SKEP_SEED chooses the commands.
func TestRandomCommandsKeepASeal(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := newTenants(t, "m1")
	g := &sealedGenerator{generator: newGenerator(t, f), admin: tenant.Client{Fleet: f, Socket: f.Socket("m1")}, fields: map[string][]textField{}}
	g.client, g.more = g.shop, g.breaksSeal
	for _, path := range []string{"/services/create", "/networks/create"} {
		g.fields[path] = textFields(t, reflect.TypeOf(requestTypes[path]), textField{checked: true})
	}
	f.Do("m1", "service update -d --http-host-add bank.test bank_web")
	f.Do("m1", "stack seal shop --host-name shop.test --port 8080 --memory 256m --image localhost:5999/busybox")
	g.client.Denied("is outside of it", "run --rm busybox:1 true")
	g.client.Denied("is outside of it", "stack unseal shop")
	g.client.Denied("a sealed stack cannot have", "network create shop_bridge")

	outside := g.outside()
	for range 10 {
		g.playRound()
	}

	if d := cmp.Diff(outside, g.outside()); d != "" {
		t.Errorf("something outside of the stack has changed:\n%s", d)
	}
}

// playRound creates services, and fails unless most of them have a container that is examined. Each round has this
// floor, because one for the whole test would not notice that tasks have stopped starting late in the run.
func (g *sealedGenerator) playRound() {
	const services, batch = 100, 20

	before := g.started
	for i := range services {
		g.createService()
		if g.random.IntN(4) == 0 {
			g.createNetwork()
		}

		if (i+1)%batch == 0 {
			g.examine()
			g.removeVolumes()
		}
	}

	examined := g.started - before
	g.T.Logf("%d of %d services had a container to examine", examined, services)
	if examined <= services/2 {
		g.T.Error("most services were not checked: the template is not valid, or the stack has reached a limit")
	}
}

// removeVolumes removes the volumes that services have left, since no task starts once the stack has as many as a seal
// allows. A prune would skip them, because they are kept. The next call removes those whose tasks are still stopping.
func (g *sealedGenerator) removeVolumes() {
	names := strings.Fields(g.Do("m1", "volume ls -q --filter name=^shop_n"))
	g.Try("m1", "volume rm", names...)
}

func (g *sealedGenerator) sender() tenant.Client {
	return []tenant.Client{g.client, g.admin}[g.random.IntN(2)]
}

// mutate returns a request with one random change, and a description of that.
func (g *sealedGenerator) mutate(path string, tree any) (any, string) {
	if g.random.IntN(8) == 0 {
		label := sealedLabels[g.random.IntN(len(sealedLabels))]
		tree.(map[string]any)["Labels"].(map[string]any)[label[0]] = label[1]
		return tree, fmt.Sprint(label)
	}
	field, value := g.fields[path][g.random.IntN(len(g.fields[path]))], g.values[g.random.IntN(len(g.values))]
	if field.path[len(field.path)-1] == "Image" {
		value = "localhost:5999/" + value
	}
	return g.put(tree, field.path, value), strings.Join(field.path, ".") + "=" + value
}

func (g *sealedGenerator) template(path string) map[string]any {
	g.names++
	var tree map[string]any
	text := strings.NewReplacer("NAME", fmt.Sprint("shop_n", g.names), "SECRET", g.secret).Replace(templates[path])
	if err := json.Unmarshal([]byte(text), &tree); err != nil {
		g.T.Fatal(err)
	}
	tree["Labels"] = map[string]any{"com.docker.stack.namespace": "shop", "v": "bank_pg"}
	return tree
}

// send sends a request, and returns the id of the object that it has created, if any.
func (g *sealedGenerator) send(as tenant.Client, path string, tree any) (id string) {
	body, _ := json.Marshal(tree)
	status, answer := as.Send("POST", path, string(body))
	if strings.Contains(answer, "because of a bug") {
		g.T.Errorf("%s %s: %s", path, body, answer)
	}
	var made struct{ ID string }
	if status == http.StatusCreated && json.Unmarshal([]byte(answer), &made) != nil {
		g.T.Errorf("%s: %s", path, answer)
	}
	return made.ID
}

// createService creates a service without tasks, changes it several times, and then gives it a task.
func (g *sealedGenerator) createService() {
	const path = "/services/create"
	tree := g.template(path)
	tree["Mode"] = map[string]any{"Replicated": map[string]any{"Replicas": 0}}
	id, steps := g.send(g.sender(), path, tree), []string{}
	if id == "" {
		g.T.Fatal("the template is refused")
	}
	update := func(as tenant.Client, query string, change func(spec map[string]any)) {
		var s struct {
			Version swarm.Version
			Spec    map[string]any
		}
		g.get("/services/"+id, &s)
		change(s.Spec)
		g.send(as, fmt.Sprintf("/services/%s/update?version=%d%s", id, s.Version.Index, query), s.Spec)
	}
	for range 8 {
		update(g.sender(), "", func(spec map[string]any) {
			_, step := g.mutate(path, spec)
			steps = append(steps, step)
		})
		if g.random.IntN(6) == 0 {
			update(g.sender(), "&rollback=previous", func(map[string]any) { steps = append(steps, "rollback") })
		}
	}
	update(g.admin, "", func(spec map[string]any) {
		spec["Mode"] = map[string]any{"Replicated": map[string]any{"Replicas": 1}}
		makeRunnable(spec["TaskTemplate"].(map[string]any))
	})
	g.requests[id] = strings.Join(steps, ", ")
}

// makeRunnable resets the fields of a task that no seal restricts, and in which generated values keep it from starting.
func makeRunnable(task map[string]any) {
	delete(task, "Placement")

	spec := task["ContainerSpec"].(map[string]any)
	spec["Args"] = []string{"sleep", "1000"}
	for _, field := range []string{"Command", "User", "Groups"} {
		delete(spec, field)
	}
}

// createNetwork creates a network, and checks it if it is accepted.
func (g *sealedGenerator) createNetwork() {
	const path = "/networks/create"
	tree := g.template(path)
	tree["Driver"] = "overlay"
	changed, step := g.mutate(path, tree)
	id := g.send(g.client, path, changed)
	if id == "" {
		return
	}
	const format = `{{.Driver}} {{index .Labels "com.docker.stack.namespace"}} {{printf "%.5s" .Name}}`
	if got := g.Do("m1", "network inspect "+id+" --format", format); got != "overlay shop shop_" {
		g.T.Errorf("%s: the network is %s", step, got)
	}
	g.client.Do("network rm " + id)
}

// breaksSeal returns what a running container has against the seal, beyond what no limited client may have.
func (g *sealedGenerator) breaksSeal(c *container.InspectResponse) (found []string) {
	var s swarm.Service
	g.get("/services/"+c.Config.Labels["com.docker.swarm.service.id"], &s)
	cgroups, err := os.ReadFile(fmt.Sprintf("/proc/%d/root/proc/%d/cgroup", g.PID("m1"), c.State.Pid))
	for what, broken := range map[string]bool{
		"the default bridge":                           c.NetworkSettings.Networks["bridge"] != nil,
		"the name " + c.Name:                           !strings.HasPrefix(c.Name, "/shop_"),
		"the image " + c.Config.Image:                  !strings.HasPrefix(c.Config.Image, "localhost:5999/busybox"),
		fmt.Sprint("the log ", c.HostConfig.LogConfig): c.HostConfig.LogConfig.Type != "json-file" || c.HostConfig.LogConfig.Config["tag"] != "",
		"the cgroups " + string(cgroups):               err == nil && !strings.Contains(string(cgroups), "shop"),
		fmt.Sprint("the labels ", s.Spec.Labels): strings.Contains(s.Spec.Labels["skep.http.host"]+s.Spec.Labels["traefik.http.routers.r.rule"], "bank") ||
			s.Spec.Labels["skep.weight"]+s.Spec.Labels["skep.publish.float"] != "" || s.Spec.Labels["skep.middlewares"] == "shared",
	} {
		if broken {
			found = append(found, what)
		}
	}
	return found
}

// outside returns the objects that are not the shop's, and the seals.
func (g *sealedGenerator) outside() map[string]any {
	all := map[string]any{}
	for _, path := range []string{"/services", "/secrets", "/configs", "/networks", "/skep/seals"} {
		var list []map[string]any
		g.get(path, &list)
		for _, o := range list {
			if spec, has := o["Spec"].(map[string]any); has {
				o = spec
			}
			name := fmt.Sprint(o["Name"])
			if maps.DeleteFunc(o, func(key string, _ any) bool { return slices.Contains([]string{"Created", "Peers"}, key) }); !strings.HasPrefix(name, "shop_") {
				all[path+"/"+name] = o
			}
		}
	}
	delete(all, "/networks/docker_gwbridge") // the first task creates it
	return all
}
