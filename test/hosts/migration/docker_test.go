//go:build root

package migration

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/sshservers"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// dockerHosts are servers with sshd and Debian's Docker. After a move, their command docker reaches skep.
type dockerHosts struct {
	*sshservers.Laptop
	names    []string
	registry string // HOST:PORT on the first
}

// routedNetwork gives a server the private network of Hetzner's cloud: all packets go through the router.
const routedNetwork = `ip addr flush dev eth0; ip addr add %s/32 dev eth0; ip link set eth0 mtu 1450
ip route add 10.0.0.1 dev eth0; ip route add 10.0.0.0/16 via 10.0.0.1; ip route add default via 10.0.0.1
for link in all eth0; do echo 0 >/proc/sys/net/ipv4/conf/$link/accept_redirects; done`

// newDockerHosts starts Docker on servers, inside cloud.Run. That of c has its data on another mount than skep.
func newDockerHosts(t *testing.T, settings map[string]any, names ...string) *dockerHosts {
	testenv.NeedRoot(t)
	programs, err := filepath.EvalSymlinks(filepath.Join(fleet.Repo(), ".cache/clients/docker-"+cmp.Or(os.Getenv("SKEP_DOCKER"), "bookworm")))
	if err != nil {
		t.Fatalf("%v: `make test-hosts` unpacks Docker", err)
	}
	f := fleet.New(t)
	f.Timeout = 3 * fleet.CmdTimeout // `migrate` waits five minutes for each engine, and only then says what does not serve
	bridge := cloud.SetSubnet(f, cloud.Subnet)
	d := &dockerHosts{Laptop: sshservers.NewIn(f, names...), names: names}
	d.Sh("ip link set " + bridge + " mtu 1450")
	d.registry = d.IP(names[0]) + ":5000"
	if store := os.Getenv("SKEP_DOCKER_STORE"); store != "" {
		settings["features"] = map[string]bool{"containerd-snapshotter": store == "containerd"}
	}
	settings["dns"] = []string{d.IP(names[0])} // none listens there; Docker would turn to public ones
	for _, name := range names {
		settings["data-root"], settings["labels"], settings["insecure-registries"] = d.dockerRoot(name), []string{"rack=" + name}, []string{d.registry}
		text, _ := json.Marshal(settings)
		d.on(name, "echo '"+fmt.Sprintf(routedNetwork, d.IP(name))+"' >/etc/network.sh; sh -e /etc/network.sh")
		d.on(name, fmt.Sprintf(`mkdir -p /etc/docker; ln -s %s /etc/docker/programs; echo '%s' >/etc/docker/daemon.json
			%s/test/hosts/fixtures/sshservers/testdata/systemd
			systemctl start docker.service || { tail /var/lib/docker.log >&2; exit 1; }`, programs, text, fleet.Repo()))
		if got := d.on(name, "docker info -f {{.DriverStatus}}"); strings.Contains(got, "containerd") != (os.Getenv("SKEP_DOCKER_STORE") == "containerd") {
			t.Fatalf("Docker has the wrong image store: %s", got)
		}
		d.loadIn(name, "busybox")
	}
	return d
}

func (d *dockerHosts) dockerRoot(name string) string {
	if name == "c" {
		return "/var/lib/docker"
	}
	return filepath.Join(d.Root, name, "docker")
}

func (d *dockerHosts) step(name string, run func(*dockerHosts)) {
	d.Laptop.Step(name, func(l *sshservers.Laptop) { run(&dockerHosts{l, d.names, d.registry}) })
}

// on runs commands on a server.
func (d *dockerHosts) on(name, script string) string {
	d.T.Helper()
	return strings.TrimSpace(d.Inside(name, "set -e; unset DOCKER_HOST; export DOCKER_CONFIG=/run/docker-config; "+script))
}

// awaits waits until commands on a server print a text.
func (d *dockerHosts) awaits(name, script, want string) {
	d.T.Helper()
	d.Eventually(script, func() string {
		if got := d.on(name, "{ "+script+"; } 2>&1 || true"); got != want {
			return fmt.Sprintf("%q, want %q", got, want)
		}
		return ""
	})
}

func (d *dockerHosts) loadIn(name, image string) {
	d.on(name, "docker load -q -i "+filepath.Join(fleet.Repo(), ".cache/images", image+".tar"))
}

// startRegistry starts one with the login team and word. It returns its directory.
func (d *dockerHosts) startRegistry() string {
	dir := d.Home
	hash, _ := bcrypt.GenerateFromPassword([]byte("word"), bcrypt.MinCost)
	fleet.WriteFile(d.T, dir+"/users", "team:"+string(hash))
	fleet.WriteFile(d.T, dir+"/config", fmt.Sprintf(`{version: 0.1, http: {addr: "%s"}, storage: {filesystem: {rootdirectory: %s}},
  auth: {htpasswd: {realm: test, path: %[2]s/users}}}`, d.registry, dir))
	d.Background(d.names[0], "docker-registry serve "+dir+"/config")
	d.awaits(d.names[0], "curl -s --noproxy '*' -u team:word "+d.registry+"/v2/", "{}")
	return dir
}

// description returns the fields of all objects that are set, by their paths, with names in place of ids.
func (d *dockerHosts) description() map[string]any {
	get := func(path string) (list []map[string]any) {
		text := d.on(d.names[0], "curl -sS --unix-socket /run/docker.sock http://engine/v1.41"+path)
		if err := json.Unmarshal([]byte("["+strings.Trim(text, "[]")+"]"), &list); err != nil {
			d.T.Fatalf("%s: %v", text, err)
		}
		return list
	}
	fields, names := map[string]any{}, map[string]string{}
	kinds := []string{"networks"}
	if len(d.names) > 1 {
		kinds = append(kinds, "nodes", "secrets", "configs", "services")
		flatten(fields, "swarm", get("/swarm")[0])
		names[fmt.Sprint(get("/networks/host?scope=swarm")[0]["Id"])] = "host"
	}
	for _, kind := range kinds {
		for _, o := range get("/" + kind) {
			flat := map[string]any{}
			flatten(flat, "", o)
			name := fmt.Sprint(cmp.Or(flat[".Description.Hostname"], flat[".Spec.Name"], flat[".Name"]))
			names[fmt.Sprint(cmp.Or(o["ID"], o["Id"]))] = name
			if name != "bridge" && name != "host" && name != "none" {
				flatten(fields, kind+"/"+name, o)
			}
		}
	}
	for _, listed := range get("/containers/json?all=1") {
		if strings.Contains(fmt.Sprint(listed["Labels"]), "com.docker.swarm.task") {
			continue
		}
		c := get(fmt.Sprint("/containers/", listed["Id"], "/json"))[0]
		name, config := c["Name"].(string)[1:], c["Config"].(map[string]any)
		slices.SortFunc(config["Env"].([]any), func(a, b any) int { return cmp.Compare(a.(string), b.(string)) })
		names[fmt.Sprint(c["Id"])] = name
		flatten(fields, "containers/"+name, c)
	}
	id := regexp.MustCompile(`\b([a-z0-9]{25}|[a-f0-9]{64})\b`)
	for path, value := range fields {
		if text, ok := value.(string); !compared.MatchString(path) {
			delete(fields, path)
		} else if ok {
			fields[path] = id.ReplaceAllStringFunc(text, func(id string) string { return cmp.Or(names[id], id) })
		}
	}
	return fields
}

// compared matches what users have set, and what they rely on.
var compared = regexp.MustCompile(`^[^.]*(\.(php|sh|cnf))?\.(Spec|Config|HostConfig)\.|^services/.*\.Endpoint\.Ports\.|^nodes/.*\.(Addr|Engine\.Labels\..*)$|` +
	`^networks/[^.]*\.(Driver|Scope|IPAM|Internal|Attachable|Ingress|Options|Labels)|^containers/[^.]*\.(State\.Status|.*IPAMConfig.*)$`)

// flatten adds the values of JSON that are not zero.
func flatten(to map[string]any, path string, value any) {
	switch v := value.(type) {
	case map[string]any:
		for key, inner := range v {
			flatten(to, path+"."+key, inner)
		}
	case []any:
		for i, inner := range v {
			flatten(to, fmt.Sprint(path, ".", i), inner)
		}
	default:
		if v != nil && !reflect.ValueOf(v).IsZero() {
			to[path] = v
		}
	}
}

// compare fails the test for each field that differs from a description, unless its path matches expected.
func (d *dockerHosts) compare(before map[string]any, expected string) {
	d.T.Helper()
	now, skip := d.description(), regexp.MustCompile(expected)
	for _, fields := range []map[string]any{before, now} {
		for path := range fields {
			if before[path] != now[path] && !skip.MatchString(path) {
				d.T.Errorf("%s was %v, and is %v", path, before[path], now[path])
				now[path] = before[path]
			}
		}
	}
	d.T.Logf("%d fields are compared", len(before))
}

// dockersFiles returns a sum of the names, sizes and times of Docker's files, without the data of volumes.
func (d *dockerHosts) dockersFiles() (sums string) {
	for _, name := range d.names {
		sums += d.on(name, "find "+d.dockerRoot(name)+" -name _data -prune -o -type f -printf '%p %s %C@\n' | sort | sha256sum")
	}
	return sums
}
