//go:build root

package engineapi

import (
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestAHostInAContainer uses the image skep/skep like docker:dind. The daemon runs in a privileged
// container, and other containers connect over TCP with the certificates that it generated.
func TestAHostInAContainer(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := fleet.New(t, "h1")
	out := t.TempDir()
	env := []string{"PARTS=image", "GZIP=-1"} // the size of the image does not matter here
	if r := f.Exec(env, filepath.Join(fleet.Repo(), "scripts/package.sh"), runtime.GOARCH, filepath.Dir(fleet.SkepBin()), out); r.Exit != 0 {
		t.Fatal(r.Err)
	}
	images, err := filepath.Glob(filepath.Join(out, "*.image.tar.gz"))
	if err != nil || len(images) != 1 {
		t.Fatalf("made %q, %v", images, err)
	}
	f.Do("h1", "load -i "+images[0])
	f.Do("h1", "network create lab")
	f.Do("h1", "run -d --privileged --name dind --network lab --network-alias docker -v certs:/certs skep/skep")
	const client = "run --rm --network lab -v certs:/certs:ro -e DOCKER_HOST=tcp://docker:2376 -e DOCKER_TLS_VERIFY=1 -e DOCKER_CERT_PATH=/certs/client skep/skep "
	f.Eventually("the daemon in the container answers", func() string {
		if r := f.Try("h1", client+"docker info"); r.Exit != 0 {
			return r.Err + f.Try("h1", "logs dind").Err
		}
		return ""
	})
	f.Do("h1", client+"docker run -d --name web -p 80:80 skep/whoami")
	f.Eventually("a container in the container answers", func() string {
		r := f.Try("h1", "run --rm --network lab skep/skep wget -qO- http://docker")
		if !strings.Contains(r.Out, "Hostname") {
			return r.Out + r.Err
		}
		return ""
	})
	if r := f.Try("h1", "run --rm --network lab -e DOCKER_HOST=tcp://docker:2376 skep/skep docker info"); r.Exit == 0 {
		t.Error("the daemon answers a client without a certificate")
	}

	// Stopping and starting the container acts as a shutdown and a boot of the host.
	f.Do("h1", "stop dind")
	if code := f.Do("h1", "inspect --format {{.State.ExitCode}} dind"); code != "0" {
		t.Errorf("it ended with %s", code)
	}
	f.Do("h1", "start dind")
	f.Eventually("the daemon knows its container after a start", func() string {
		if r := f.Try("h1", client+"docker ps -a --format {{.Names}}"); strings.TrimSpace(r.Out) != "web" {
			return r.Out + r.Err
		}
		return ""
	})
}
