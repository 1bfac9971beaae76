//go:build root

package engineapi

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/cliplugins"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// composePlugin brings an application up with the Compose plugin, uses it and removes it.
func composePlugin(f *fleet.Fleet, host, from string) {
	p := cliplugins.New(f, host, from)
	p.Expect(0, "docker compose up --build -d --wait", "") // web exits unless store was healthy first
	up := p.Expect(0, "skep compose ps -q", "")
	p.Expect(0, "docker compose ps --format {{.Service}}:{{.Health}}:{{.Ports}}", "web:healthy:0.0.0.0:8091->80/tcp")
	p.Expect(0, "skep compose logs --no-log-prefix web", "serving\n")
	p.Expect(0, "skep compose exec -T web cat /run/secrets/word /motto /inline /built", "honey\nall for one\nmade of today\nbuilt\n")
	p.Expect(1, "skep compose exec -T web test -e /nothing", "")
	p.Expect(0, "docker compose run --rm -T tool", "rows\n")
	p.Expect(0, "docker compose cp DIR/word store:/tmp/word", "")
	p.Expect(0, "docker compose cp store:/tmp/word DIR/back", "")
	if b, err := os.ReadFile(filepath.Join(p.Dir, "back")); string(b) != "honey\n" {
		f.T.Errorf("copied out: %q, %v", b, err)
	}
	p.Expect(0, "docker compose up -d --wait", "")
	if again := p.Expect(0, "docker compose ps -a -q", ""); again != up {
		f.T.Errorf("nothing has changed, but there were\n%sand now are\n%s", up, again)
	}
	checkWatch(p)
	p.Expect(0, "docker compose --profile tools up -d", "")
	p.Expect(0, "docker compose --profile tools ps -a --services", "tool\n")
	p.Expect(0, "docker compose --profile tools down -v --rmi local", "")
	nothingLeft(f)
}

// checkWatch changes a file and waits until `compose watch` has synced it into the container.
func checkWatch(p cliplugins.Project) {
	env, name, args := p.Command("skep compose watch --no-up")
	var said strings.Builder
	watch := exec.Command(name, args...)
	watch.Env, watch.Stdout, watch.Stderr = append(os.Environ(), env...), &said, &said
	if err := watch.Start(); err != nil {
		p.T.Fatal(err)
	}
	defer func() {
		watch.Process.Signal(syscall.SIGINT)
		if err := watch.Wait(); p.T.Failed() {
			p.T.Logf("watch: %v\n%s", err, said.String())
		}
	}()
	var written time.Time
	p.Eventually("the changed page", func() string {
		// Rewrite the file periodically, because nothing signals that the watch has started.
		// Compose syncs only after half a second without changes.
		if time.Since(written) > 3*time.Second {
			if err := os.WriteFile(filepath.Join(p.Dir, "site", "index.html"), []byte("second\n"), 0o644); err != nil {
				return err.Error()
			}
			written = time.Now()
		}
		if page, err := webclient.Get(p.IP("solo") + ":8091"); page != "second" {
			return fmt.Sprintf("%q, %v", page, err)
		}
		return ""
	})
}

// buildx builds with Docker's buildx plugin through the daemon's BuildKit.
func buildx(f *fleet.Fleet, host, from string) {
	p := cliplugins.New(f, host, from)
	p.Expect(0, "docker buildx inspect", "running")
	p.Expect(0, "docker buildx build -t bees:1 --load DIR", "")
	p.Expect(0, "docker run --rm bees:1 cat /built", "built\n")
	p.Expect(0, "docker build -t bees:2 --build-arg BUILDKIT_INLINE_CACHE=1 DIR", "")
	p.Expect(0, "skep buildx build -o DIR/out DIR", "")
	if b, err := os.ReadFile(filepath.Join(p.Dir, "out", "site", "index.html")); string(b) != "first\n" {
		f.T.Errorf("written out: %q, %v", b, err)
	}
	p.Expect(0, "docker buildx build -o type=oci,dest=DIR/image.tar --cache-to type=local,dest=DIR/cache -t bees:3 DIR", "")
	p.Expect(0, "docker load -i DIR/image.tar", "Loaded image: bees:3")
	p.Expect(0, "docker buildx du", "Reclaimable:")
	p.Expect(0, "docker image rm bees:1 bees:2 bees:3", "")
	p.Expect(0, "docker buildx prune -af", "Total:")
	p.Expect(0, "docker buildx du", "Total:\t\t0B")
	nothingLeft(f)
}
