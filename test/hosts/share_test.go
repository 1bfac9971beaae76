package hosts

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/swarm/pki"
)

// TestImagesBetweenNodes runs services whose images only one manager has.
func TestImagesBetweenNodes(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "m2", "w1")
	for _, m := range []string{"m1", "m2", "w1"} {
		f.inside(m, "echo nameserver 127.0.0.1 >/etc/resolv.conf")
	}
	f.swarm([]string{"m1", "m2"}, []string{"w1"})
	f.load("busybox", "m1")
	f.step("built image", runBuiltImage)
	f.step("second copy", keepSecondCopy)
	f.step("no task", refuseNodeWithoutTask)
	f.step("wrong bytes and cuts", surviveBadTransfers)
	f.step("registry", shareRegistryImage)
}

// buildApp builds an image on m1 whose file /version has a text, and that has so many random megabytes.
func (f *fleet) buildApp(name, version string, megabytes int) (digest string) {
	f.t.Helper()
	dir := f.t.TempDir()
	writeFile(f.t, filepath.Join(dir, "Dockerfile"), fmt.Sprintf(`FROM busybox
RUN echo %s >/version && head -c %d /dev/urandom >/%s
STOPSIGNAL SIGKILL
CMD ["sleep", "3600"]
`, version, megabytes<<20, name))
	return f.do("m1", "build -q -t "+name, dir)
}

// runsVersion fails the test unless the first replica of a service has a version.
func (f *fleet) runsVersion(service, want string) {
	f.t.Helper()
	if got := f.do("m1", "exec "+service+".1 cat /version"); got != want {
		f.t.Errorf("%s runs the version %s, want %s", service, got, want)
	}
}

// imageNodes returns the machines that have an image.
func (f *fleet) imageNodes(digest string, machines ...string) (have []string) {
	for _, m := range machines {
		if f.try(m, "image inspect "+digest).exit == 0 {
			have = append(have, m)
		}
	}
	return have
}

const quickUpdates = " --update-monitor 100ms --rollback-monitor 100ms "

func runBuiltImage(f *fleet) {
	f.buildApp("app", "one", 0)
	f.cli = "docker"
	if r := f.try("m2", "service create -q --name app"+quickUpdates+"--constraint node.hostname==w1 app"); r.exit != 0 || r.err != "" {
		f.t.Fatalf("with the docker command on another manager: %+v", r)
	}
	f.cli = "skep"
	f.do("m1", "service create -q --no-resolve-image --name floating"+quickUpdates+"--constraint node.hostname==w1 app")
	f.buildApp("app", "two", 0)
	f.do("m1", "service update -q --constraint-rm node.hostname==w1 --constraint-add node.hostname==m1 app")
	f.runsVersion("app", "one")
	for _, service := range []string{"app", "floating"} {
		f.do("m1", "service update -q --force "+service)
		f.runsVersion(service, "two")
	}
	f.do("m1", "service rollback -q app")
	f.runsVersion("app", "one")
	f.do("m1", "service rm app floating")
}

func keepSecondCopy(f *fleet) {
	old := f.buildApp("kept", "one", 0)
	f.do("m1", "service create -d --replicas 0 --name kept kept")
	current := f.buildApp("kept", "two", 0)
	f.do("m1", "service update -d --image kept kept")
	unused := f.buildApp("kept", "three", 0)
	hasCopies := func() string {
		for _, digest := range []string{old, current} {
			if have := f.imageNodes(digest, "m1", "m2", "w1"); fmt.Sprint(have) != "[m1 m2]" {
				return fmt.Sprintf("%s is on %v", digest, have)
			}
		}
		return ""
	}
	f.eventually("both managers have the images", hasCopies)
	f.do("m1", "image prune -af")
	f.do("m2", "image prune -af")
	if complaint := hasCopies(); complaint != "" || len(f.imageNodes(unused, "m1")) > 0 {
		f.t.Errorf("after prune: %s, the unused image is on %v", complaint, f.imageNodes(unused, "m1"))
	}
	f.do("m1", "rmi "+old)
	f.do("m1", "service rollback -d kept")
	f.do("m1", "service scale kept=1")
	f.runsVersion("kept", "one")
	f.do("m1", "service rm kept")
	f.load("busybox", "m1")
}

// askPeer sends a request for a blob to m1, with the identity of a machine.
func (f *fleet) askPeer(as, image, blob string) (status int, body string) {
	f.t.Helper()
	id, _, err := pki.Load(filepath.Join(f.data(as), "swarm", "certificates"), nil)
	if err != nil {
		f.t.Fatal(err)
	}
	c := http.Client{Timeout: patience, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return (&tls.Dialer{Config: id.PeerTLS("")}).DialContext(ctx, network, f.ip("m1")+":7946")
		},
	}}
	resp, err := c.Get("http://node/" + image + "/" + blob + "/0")
	if err != nil {
		f.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

func refuseNodeWithoutTask(f *fleet) {
	own, other := f.buildApp("own", "one", 0), f.buildApp("other", "one", 0)
	f.do("m1", "service create -q --name own --constraint node.hostname==w1 own")
	f.do("m1", "service create -q --name other --constraint node.hostname==m2 other")
	for _, c := range []struct {
		image, blob string
		status      int
	}{{own, own, http.StatusOK}, {other, other, http.StatusForbidden}, {own, other, http.StatusNotFound}} {
		if status, body := f.askPeer("w1", c.image, c.blob); status != c.status {
			f.t.Errorf("%+v: %d %s", c, status, body)
		}
	}
	f.do("m1", "service rm own other")
	f.eventually("the worker loses the image with its task", func() string {
		if status, body := f.askPeer("w1", own, own); status != http.StatusForbidden {
			return body
		}
		return ""
	})
}

// lastLayer returns the file with the last layer of an image on m1.
func (f *fleet) lastLayer(image string) string {
	f.t.Helper()
	path := func(digest string) string {
		return filepath.Join(f.data("m1"), "containerd", "content", "blobs", strings.Replace(digest, ":", "/", 1))
	}
	var manifest struct{ Layers []struct{ Digest string } }
	raw, err := os.ReadFile(path(image))
	if err != nil || json.Unmarshal(raw, &manifest) != nil || len(manifest.Layers) == 0 {
		f.t.Fatalf("the manifest %s: %v", raw, err)
	}
	return path(manifest.Layers[len(manifest.Layers)-1].Digest)
}

func surviveBadTransfers(f *fleet) {
	image := f.buildApp("large", "one", 16)
	layer := f.lastLayer(image)
	good, err := os.ReadFile(layer)
	if err != nil {
		f.t.Fatal(err)
	}
	writeFile(f.t, layer, string(good[:1000])+"wrong"+string(good[1005:]))
	f.do("m1", "service create -d --name large --restart-delay 1s --constraint node.hostname==w1 large")
	f.prints("m1", "service ps --no-trunc large", "unexpected commit digest")
	f.prints("m1", "info", "only one node has the image docker.io/library/large@"+image)
	if have := f.imageNodes(image, "m2", "w1"); len(have) > 0 {
		f.t.Errorf("%v have taken the wrong bytes", have)
	}

	// No connection of the worker brings more than a quarter of the layer.
	f.inside("w1", "iptables -A INPUT -p tcp --sport 7946 -m connbytes --connbytes 4000000: --connbytes-dir both --connbytes-mode bytes"+
		" -j REJECT --reject-with tcp-reset")
	writeFile(f.t, layer, string(good))
	f.running("m1", "large", 1)
	f.runsVersion("large", "one")
	if rules := f.inside("w1", "iptables -vS INPUT; iptables -F INPUT"); strings.Contains(rules, "-c 0 0 -j REJECT") {
		f.t.Errorf("no connection was cut: %s", rules)
	}
	f.do("m1", "service rm large")
}

func shareRegistryImage(f *fleet) {
	f.load("registry", "m1")
	f.do("m1", "run -d --name hub --network host registry")
	for _, name := range []string{"down", "slow"} {
		f.buildApp(name, name, 0)
		f.do("m1", "tag "+name+" localhost:5000/"+name)
		f.prints("m1", "push localhost:5000/"+name, "digest:")
		f.do("m1", "service create -d --replicas 0 --name "+name+" --constraint node.hostname==w1 localhost:5000/"+name)
	}
	// On the worker nothing listens at that port, and then something that never answers.
	f.do("m1", "service scale down=1")
	f.runsVersion("down", "down")
	f.do("w1", "run -d --name hub --network host skep/whoami --listen :5000")
	f.do("w1", "pause hub")
	f.do("m1", "service scale slow=1")
	f.runsVersion("slow", "slow")
	f.do("w1", "rm -f hub")
	if have := f.imageNodes("localhost:5000/down", "m2"); len(have) > 0 {
		f.t.Errorf("a node without a task has got the image of a registry")
	}
}
