//go:build root

package builds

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

	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestImagesBetweenNodes runs services whose images only one manager has.
func TestImagesBetweenNodes(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "m2", "w1")
	for _, m := range []string{"m1", "m2", "w1"} {
		f.Inside(m, "echo nameserver 127.0.0.1 >/etc/resolv.conf")
	}
	f.Swarm([]string{"m1", "m2"}, []string{"w1"})
	f.Load("busybox", "m1")
	f.Step("built image", runBuiltImage)
	f.Step("second copy", keepSecondCopy)
	f.Step("base image", buildOnImageOfOtherManager)
	f.Step("no task", refuseNodeWithoutTask)
	f.Step("wrong bytes and cuts", surviveBadTransfers)
	f.Step("registry", shareRegistryImage)
}

// buildApp builds an image on m1 whose file /version has a text, and that has so many random megabytes.
func buildApp(f *fleet.Fleet, name, version string, megabytes int, flags ...string) (digest string) {
	f.T.Helper()
	dir := f.T.TempDir()
	fleet.WriteFile(f.T, filepath.Join(dir, "Dockerfile"), fmt.Sprintf(`FROM busybox
RUN echo %s >/version && head -c %d /dev/urandom >/%s
STOPSIGNAL SIGKILL
CMD ["sleep", "3600"]
`, version, megabytes<<20, name))
	return f.Do("m1", "build -q -t "+name, append(flags, dir)...)
}

// buildOnImageOfOtherManager deploys through m2 a Dockerfile whose base image only m1 has.
func buildOnImageOfOtherManager(f *fleet.Fleet) {
	buildApp(f, "base", "of-m1", 0)
	file := f.File("services: {web: {build: {dockerfile_inline: 'FROM base'}, deploy: {update_config: {monitor: 100ms}}}}")

	f.Says("Building web on m2", "m2", "stack deploy -c "+file+" derived")
	runsVersion(f, "derived_web", "of-m1")
	f.Do("m2", "stack rm derived")
}

// runsVersion fails the test unless the first replica of a service has a version.
func runsVersion(f *fleet.Fleet, service, want string) {
	f.T.Helper()
	if got := f.Do("m1", "exec "+service+".1 cat /version"); got != want {
		f.T.Errorf("%s runs the version %s, want %s", service, got, want)
	}
}

// imageNodes returns the machines that have an image.
func imageNodes(f *fleet.Fleet, digest string, machines ...string) (have []string) {
	for _, m := range machines {
		if f.Call(m, "GET", "/images/"+digest+"/json", nil, nil) == nil {
			have = append(have, m)
		}
	}
	return have
}

func runBuiltImage(f *fleet.Fleet) {
	buildApp(f, "app", "one", 0)
	f.CLI = "docker"
	if r := f.Try("m2", "service create -q --name app"+fleet.QuickUpdates+"--constraint node.hostname==w1 app"); r.Exit != 0 || r.Err != "" {
		f.T.Fatalf("with the docker command on another manager: %+v", r)
	}
	f.CLI = "skep"
	f.Do("m1", "service create -q --no-resolve-image --name floating"+fleet.QuickUpdates+"--constraint node.hostname==w1 app")
	buildApp(f, "app", "two", 0)
	f.Do("m1", "service update -q --constraint-rm node.hostname==w1 --constraint-add node.hostname==m1 app")
	runsVersion(f, "app", "one")
	for _, service := range []string{"app", "floating"} {
		f.Do("m1", "service update -q --force "+service)
		runsVersion(f, service, "two")
	}
	f.Do("m1", "service rollback -q app")
	runsVersion(f, "app", "one")
	f.Do("m1", "service rm app floating")
}

func keepSecondCopy(f *fleet.Fleet) {
	old := buildApp(f, "kept", "one", 0)
	f.Do("m1", "service create -d --replicas 0 --name kept"+fleet.QuickUpdates+"kept")
	current := buildApp(f, "kept", "two", 0)
	f.Do("m1", "service update -d --image kept kept")
	unused := buildApp(f, "kept", "three", 0)
	hasCopies := func() string {
		for _, digest := range []string{old, current} {
			if have := imageNodes(f, digest, "m1", "m2", "w1"); fmt.Sprint(have) != "[m1 m2]" {
				return fmt.Sprintf("%s is on %v", digest, have)
			}
		}
		return ""
	}
	f.Eventually("both managers have the images", hasCopies)
	f.Do("m1", "image prune -af")
	f.Do("m2", "image prune -af")
	if complaint := hasCopies(); complaint != "" || len(imageNodes(f, unused, "m1")) > 0 {
		f.T.Errorf("after prune: %s, the unused image is on %v", complaint, imageNodes(f, unused, "m1"))
	}
	f.Do("m1", "rmi "+old)
	f.Do("m1", "service rollback -d kept")
	f.Do("m1", "service scale kept=1")
	runsVersion(f, "kept", "one")
	f.Do("m1", "service rm kept")
	f.Load("busybox", "m1")
}

// askPeer sends a request for a blob to m1, with the identity of a machine.
func askPeer(f *fleet.Fleet, as, image, blob string) (status int, body string) {
	f.T.Helper()
	id, _, err := pki.Load(filepath.Join(f.DataRoot(as), "swarm", "certificates"), nil)
	if err != nil {
		f.T.Fatal(err)
	}
	c := http.Client{Timeout: fleet.Patience, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return (&tls.Dialer{Config: id.PeerTLS("")}).DialContext(ctx, network, f.IP("m1")+":7946")
		},
	}}
	resp, err := c.Get("http://node/" + image + "/" + blob + "/0")
	if err != nil {
		f.T.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

func refuseNodeWithoutTask(f *fleet.Fleet) {
	own, other := buildApp(f, "own", "one", 0), buildApp(f, "other", "one", 0)
	f.Do("m1", "service create -q --name own"+fleet.QuickUpdates+"--constraint node.hostname==w1 own")
	f.Do("m1", "service create -q --name other"+fleet.QuickUpdates+"--constraint node.hostname==m2 other")
	for _, c := range []struct {
		image, blob string
		status      int
	}{{own, own, http.StatusOK}, {other, other, http.StatusForbidden}, {own, other, http.StatusNotFound}} {
		if status, body := askPeer(f, "w1", c.image, c.blob); status != c.status {
			f.T.Errorf("%+v: %d %s", c, status, body)
		}
	}
	f.Do("m1", "service rm own other")
	f.Eventually("the worker loses the image with its task", func() string {
		if status, body := askPeer(f, "w1", own, own); status != http.StatusForbidden {
			return body
		}
		return ""
	})
}

// lastLayer returns the file with the last layer of an image on m1.
func lastLayer(f *fleet.Fleet, image string) string {
	f.T.Helper()
	path := func(digest string) string {
		return filepath.Join(f.DataRoot("m1"), "containerd", "content", "blobs", strings.Replace(digest, ":", "/", 1))
	}
	var manifest struct{ Layers []struct{ Digest string } }
	raw, err := os.ReadFile(path(image))
	if err != nil || json.Unmarshal(raw, &manifest) != nil || len(manifest.Layers) == 0 {
		f.T.Fatalf("the manifest %s: %v", raw, err)
	}
	return path(manifest.Layers[len(manifest.Layers)-1].Digest)
}

func surviveBadTransfers(f *fleet.Fleet) {
	// The kernel counts the bytes only of connections that begin after this, and one may be open when the rule below comes.
	f.Inside("w1", "echo 1 >/proc/sys/net/netfilter/nf_conntrack_acct")
	image := buildApp(f, "large", "one", 16)
	layer := lastLayer(f, image)
	good, err := os.ReadFile(layer)
	if err != nil {
		f.T.Fatal(err)
	}
	fleet.WriteFile(f.T, layer, string(good[:1000])+"wrong"+string(good[1005:]))
	f.Do("m1", "service create -d --name large --restart-delay 1s --constraint node.hostname==w1 large")
	f.Prints("m1", "service ps --no-trunc large", "unexpected commit digest")
	f.Prints("m1", "info", "only one node has the image docker.io/library/large@"+image)
	if have := imageNodes(f, image, "m2", "w1"); len(have) > 0 {
		f.T.Errorf("%v have taken the wrong bytes", have)
	}

	// No connection of the worker brings more than a quarter of the layer.
	f.Inside("w1", "iptables -A INPUT -p tcp --sport 7946 -m connbytes --connbytes 4000000: --connbytes-dir both --connbytes-mode bytes"+
		" -j REJECT --reject-with tcp-reset")
	fleet.WriteFile(f.T, layer, string(good))
	f.Running("m1", "large", 1)
	runsVersion(f, "large", "one")
	if rules := f.Inside("w1", "iptables -vS INPUT; iptables -F INPUT"); strings.Contains(rules, "-c 0 0 -j REJECT") {
		f.T.Errorf("no connection was cut: %s", rules)
	}
	f.Do("m1", "service rm large")
}

func shareRegistryImage(f *fleet.Fleet) {
	f.Load("registry", "m1")
	f.Do("m1", "run -d --name hub --network host registry")
	for _, name := range []string{"down", "slow"} {
		buildApp(f, name, name, 0)
		f.Do("m1", "tag "+name+" localhost:5000/"+name)
		f.Prints("m1", "push localhost:5000/"+name, "digest:")
		f.Do("m1", "service create -d --replicas 0 --name "+name+fleet.QuickUpdates+
			"--constraint node.hostname==w1 localhost:5000/"+name)
	}
	// On the worker nothing listens at that port, and then something that never answers.
	f.Do("m1", "service scale down=1")
	runsVersion(f, "down", "down")
	f.Do("w1", "run -d --name hub --network host skep/whoami --listen :5000")
	f.Do("w1", "pause hub")
	f.Do("m1", "service scale slow=1")
	runsVersion(f, "slow", "slow")
	f.Do("w1", "rm -f hub")
	if have := imageNodes(f, "localhost:5000/down", "m2"); len(have) > 0 {
		f.T.Errorf("a node without a task has got the image of a registry")
	}
}
