package hosts

import (
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// TestAHostInAContainer uses the image skep/skep like docker:dind. The daemon runs in a privileged
// container, and other containers connect over TCP with the certificates that it generated.
func TestAHostInAContainer(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "h1")
	out := t.TempDir()
	if r := f.exec([]string{"PARTS=image"}, filepath.Join(repo(), "scripts/package.sh"), runtime.GOARCH, filepath.Dir(skepBin()), out); r.exit != 0 {
		t.Fatal(r.err)
	}
	images, err := filepath.Glob(filepath.Join(out, "*.image.tar.gz"))
	if err != nil || len(images) != 1 {
		t.Fatalf("made %q, %v", images, err)
	}
	f.do("h1", "load -i "+images[0])
	f.do("h1", "network create lab")
	f.do("h1", "run -d --privileged --name dind --network lab --network-alias docker -v certs:/certs skep/skep")
	const client = "run --rm --network lab -v certs:/certs:ro -e DOCKER_HOST=tcp://docker:2376 -e DOCKER_TLS_VERIFY=1 -e DOCKER_CERT_PATH=/certs/client skep/skep "
	f.eventually("the daemon in the container answers", func() string {
		if r := f.try("h1", client+"docker info"); r.exit != 0 {
			return r.err + f.try("h1", "logs dind").err
		}
		return ""
	})
	f.do("h1", client+"docker run -d --name web -p 80:80 skep/whoami")
	f.eventually("a container in the container answers", func() string {
		r := f.try("h1", "run --rm --network lab skep/skep wget -qO- http://docker")
		if !strings.Contains(r.out, "Hostname") {
			return r.out + r.err
		}
		return ""
	})
	if r := f.try("h1", "run --rm --network lab -e DOCKER_HOST=tcp://docker:2376 skep/skep docker info"); r.exit == 0 {
		t.Error("the daemon answers a client without a certificate")
	}

	// Stopping and starting the container acts as a shutdown and a boot of the host.
	f.do("h1", "stop dind")
	if code := f.do("h1", "inspect --format {{.State.ExitCode}} dind"); code != "0" {
		t.Errorf("it ended with %s", code)
	}
	f.do("h1", "start dind")
	f.eventually("the daemon knows its container after a start", func() string {
		if r := f.try("h1", client+"docker ps -a --format {{.Names}}"); strings.TrimSpace(r.out) != "web" {
			return r.out + r.err
		}
		return ""
	})
}
