//go:build root

package builds

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	dockerconfig "github.com/docker/cli/cli/config"

	"github.com/skep-dev/skep/test/hosts/fixtures/testregistry"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestRegistry starts a host's built-in registry, which its swarm then takes over with all images.
// Every node can push and pull at once, including nodes that join later. Other hosts cannot.
func TestRegistry(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1", "w2", "alien")
	build := func(machine, name string) {
		t.Helper()
		dir := t.TempDir()
		fleet.WriteFile(t, filepath.Join(dir, "Dockerfile"), "FROM skep/whoami\nLABEL name="+name+"\n")
		f.Do(machine, "build -q -t "+name, dir)
	}

	f.Refused(1, "there is no registry; start one with: skep registry enable", "m1", "registry status")
	f.Refused(1, "only this host reaches its registry", "m1", "registry enable --name m1")
	build("m1", "localhost:5000/early")
	for range 2 {
		if out := f.Do("m1", "registry enable"); !strings.Contains(out, "localhost:5000/app") {
			t.Errorf("the first start says %q", out)
		}
		f.Do("m1", "push localhost:5000/early")
	}
	if _, err := (&net.Dialer{Timeout: fleet.CmdTimeout}).Dial("tcp", f.IP("m1")+":5000"); err == nil {
		t.Error("other hosts reach a host's own registry")
	}

	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Refused(1, "this node is a worker", "w1", "registry enable")
	if out := f.Do("m1", "registry status"); !strings.Contains(out, "only the host itself reaches") || !strings.Contains(out, "skep registry enable") {
		t.Errorf("a registry from before the swarm: %q", out)
	}
	addr := f.IP("m1") + ":5000"
	if out := f.Do("m1", "registry enable --name hub.test"); !strings.Contains(out, addr) || !strings.Contains(out, "hub.test:5000") {
		t.Errorf("start says %q", out)
	}
	f.Refused(1, "the swarm has a registry already", "m1", "registry enable")
	build("w1", addr+"/team/app:1")
	f.Do("w1", "push "+addr+"/team/app:1")
	f.Do("w1", "swarm leave") // leaving removes its access to the registry
	f.Refused(1, "", "w1", "push "+addr+"/team/app:1")
	f.Do("w2", "swarm join --advertise-addr eth0 --token "+f.Do("m1", "swarm join-token -q worker")+" "+f.IP("m1")+":2377")
	f.Do("m1", "service create --detach --name app --replicas 2 --constraint node.role==worker "+addr+"/team/app:1")
	f.Running("m1", "app", 2)
	f.Do("w2", "pull localhost:5000/early")

	// A service follows the tag of its image.
	image := func() string {
		return f.Do("m1", "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Image}} app")
	}
	first := image()
	f.Do("m1", "service update --detach --follow app")
	build("w2", "newer")
	f.Do("w2", "tag newer "+addr+"/team/app:1")
	f.Do("w2", "push "+addr+"/team/app:1")
	var pushed struct{ Services []string }
	if err := f.Call("m1", "POST", "/skep/images/pushed?image="+addr+"/team/app", nil, &pushed); err != nil || !slices.Equal(pushed.Services, []string{"app"}) {
		t.Errorf("%v follow the image: %v", pushed.Services, err)
	}
	f.Eventually("the service has the new image", func() string {
		if now := image(); now == first || !strings.HasPrefix(now, addr+"/team/app:1@sha256:") {
			return now
		}
		return ""
	})
	f.Running("m1", "app", 2)

	f.Refused(1, "", "alien", "pull "+addr+"/team/app:1")
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	if r, err := client.Get("https://" + addr + "/v2/team/app/manifests/1"); err != nil || r.StatusCode != http.StatusUnauthorized {
		t.Errorf("one without a certificate is answered %+v, %v", r, err)
	}

	// A user with access to a node's daemon can log other programs in. These are the requests that
	// docker manifest, crane and skopeo send.
	authority := x509.NewCertPool()
	authority.AppendCertsFromPEM([]byte(f.Do("m1", "registry ca")))
	client.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: authority}}
	settings := t.TempDir()
	f.Env = []string{"DOCKER_CONFIG=" + settings}
	program := func() string {
		t.Helper()
		config, err := dockerconfig.Load(settings)
		if err != nil {
			t.Fatal(err)
		}
		login, err := config.GetAuthConfig(addr)
		if err != nil {
			t.Fatal(err)
		}
		req, err := http.NewRequest(http.MethodHead, "https://"+addr+"/v2/team/app/manifests/1", nil)
		if err != nil {
			t.Fatal(err)
		}
		req.SetBasicAuth(login.Username, login.Password)
		r, err := client.Do(req)
		if err != nil {
			return err.Error()
		}
		r.Body.Close()
		return r.Status
	}
	f.Refused(1, "", "w1", "registry login "+addr) // it has left
	if got := program(); got != "401 Unauthorized" {
		t.Errorf("before a login: %s", got)
	}
	f.Do("w2", "registry login "+addr)
	if got := program(); got != "200 OK" {
		t.Errorf("after a login at a worker: %s", got)
	}
	f.Do("m1", "registry login")
	f.Refused(1, "a password for this registry has 24 to", "m1", "login -u me -p short "+addr)

	f.Do("m1", "registry disable")
	f.Refused(1, "there is no registry", "m1", "registry status")
	f.Do("m1", "registry enable --port 5001")
	f.Eventually("w2 knows the new port", func() string { return f.Try("w2", "pull localhost:5001/team/app:1").Err })

	// The registry's node is gone for good.
	f.Do("m1", "registry disable")
	f.Do("m1", "node promote w2")
	f.Eventually("w2 starts a registry", func() string { return f.Try("w2", "registry enable").Err })
	f.Do("m1", "node demote w2")
	f.Eventually("w2 leaves", func() string { return f.Try("w2", "swarm leave").Err })
	f.Eventually("w2 is removed", func() string { return f.Try("m1", "node rm --force w2").Err })
	f.Refused(1, "is no longer in the swarm; to make a new one here: skep registry enable", "m1", "registry status")
	f.Do("m1", "registry enable")
	f.Do("m1", "push localhost:5000/early")
	f.Do("m1", "registry rm")
	for _, left := range []string{"volume ls -q", "service ls --format {{.Name}}", "secret ls --format {{.Name}}"} {
		if out := f.Do("m1", left); strings.Contains(out, "skep-registry") {
			t.Errorf("%s: %s is left", left, out)
		}
	}
}

// TestRegistryCredentials checks that a user's credentials reach the nodes that pull the image. A
// new login replaces them, also when a credential helper stores it.
func TestRegistryCredentials(t *testing.T) {
	fleet.Parallel(t)
	fleet.BothCLIs(t, func(t *testing.T, cli string) {
		config := t.TempDir()
		kept := filepath.Join(config, "kept")
		f := fleet.New(t, "--daemon-arg=--insecure-registry=0.0.0.0/0", "m1", "w1", "w2")
		f.CLI, f.Env = cli, []string{"DOCKER_CONFIG=" + config, "PATH=" + config + ":" + os.Getenv("PATH")}
		f.Swarm([]string{"m1"}, []string{"w1", "w2"})
		var password atomic.Pointer[string]
		first, second := "first", "second"
		password.Store(&first)
		hub := testregistry.StartLocked(f, &password)

		dir := t.TempDir()
		fleet.WriteFile(t, filepath.Join(dir, "Dockerfile"), "FROM skep/whoami\nLABEL private=yes\n")
		f.Do("m1", "build -q -t "+hub+"/app", dir)
		f.Do("m1", "login -u me -p first "+hub)
		f.Do("m1", "push "+hub+"/app")
		f.Do("m1", "service create --detach --name without --constraint node.hostname==w1 "+hub+"/app")
		f.Eventually("a task without credentials is refused", func() string {
			for _, task := range f.Tasks("m1", "without") {
				if strings.Contains(task.Err, "no basic auth credentials") || strings.Contains(task.Err, "No such image") {
					return ""
				}
			}
			return "no task says so"
		})
		f.Do("m1", "service rm without")
		f.Do("m1", "service create --detach --with-registry-auth --name app --constraint node.hostname==w1 "+hub+"/app")
		f.Running("m1", "app", 1)

		password.Store(&second)
		fleet.WriteFile(t, filepath.Join(config, "config.json"), map[string]string{"skep": `{"credsStore": "hive"}`, "docker": `{"credHelpers": {"` + hub + `": "hive"}}`}[cli])
		if err := os.WriteFile(filepath.Join(config, "docker-credential-hive"), []byte(credentialHelper), 0o755); err != nil {
			t.Fatal(err)
		}
		f.Do("m1", "login -u me -p second "+hub)
		if b, err := os.ReadFile(kept); !strings.Contains(string(b), "second") {
			t.Errorf("the helper was given %q, %v", b, err)
		}
		f.Do("m1", "service update --detach --with-registry-auth --constraint-rm node.hostname==w1 --constraint-add node.hostname==w2 app")
		f.Eventually("the new node pulls with the new credentials", func() string {
			for _, task := range f.Running("m1", "app", 1) {
				if task.Node == "w2" {
					return ""
				}
			}
			return "it runs on w1"
		})
		fleet.WriteFile(t, filepath.Join(dir, "Dockerfile"), "FROM "+hub+"/app\nLABEL more=yes\n")
		f.Do("w2", "build -q --pull -t "+hub+"/more", dir)
		f.Do("w2", "push "+hub+"/more")

		// The same registry under another name, configured in certs.d.
		f.Exec(nil, fleet.SkepBin(), "machine", "ssh", "w1", "mkdir -p /etc/docker/certs.d/hub.test && echo 'server = \"http://"+hub+"\"' > /etc/docker/certs.d/hub.test/hosts.toml")
		f.Refused(1, "no basic auth credentials", "w1", "pull hub.test/more")
		f.Do("m1", "logout "+hub)
		if _, err := os.Stat(kept); err == nil {
			t.Error("the helper has the password after a logout")
		}
	})
}

// credentialHelper is a docker credential helper that stores one login in its own directory.
const credentialHelper = `#!/bin/sh
kept=$(dirname "$0")/kept
case $1 in
store) cat > "$kept" ;;
erase) rm -f "$kept" ;;
get) grep -sF "$(cat)" "$kept" || { echo "credentials not found in native keychain"; exit 1; } ;;
list) echo '{}' ;;
esac
`
