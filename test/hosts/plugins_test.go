package hosts

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// cliPlugins runs docker CLI plugins on a writable copy of a directory.
type cliPlugins struct {
	*fleet
	dir string
	env []string
}

func newCLIPlugins(f *fleet, host, from string) cliPlugins {
	f.t.Helper()
	p := cliPlugins{fleet: f, dir: f.t.TempDir()}
	if err := os.CopyFS(p.dir, os.DirFS(from)); err != nil {
		f.t.Fatal(err)
	}
	config := f.t.TempDir()
	if err := os.Symlink(built("cli-plugins"), filepath.Join(config, "cli-plugins")); err != nil {
		f.t.Fatal(err)
	}
	p.env = []string{"DOCKER_CONFIG=" + config, "COMPOSE_FILE=" + filepath.Join(p.dir, "compose.yaml"), "BUILDKIT_PROGRESS=plain", "SKEP_HOST=" + host}
	// Compose leaves the pid file of a watch behind. In the home directory, it blocks a later run whose pid is in use.
	p.env = append(p.env, "XDG_RUNTIME_DIR="+f.t.TempDir())
	return p
}

// command expands a command line, replacing DIR by the directory. For docker it sets DOCKER_HOST;
// skep uses SKEP_HOST.
func (p cliPlugins) command(line string) (env []string, name string, args []string) {
	words := strings.Fields(strings.ReplaceAll(line, "DIR", p.dir))
	if words[0] == "skep" {
		return p.env, skepBin(), words[1:]
	}
	return append(slices.Clip(p.env), strings.Replace(p.env[3], "SKEP", "DOCKER", 1)), words[0], words[1:]
}

// expect runs a command line that must exit with the given code and print want. It returns the output.
func (p cliPlugins) expect(exit int, line, want string) string {
	p.t.Helper()
	env, name, args := p.command(line)
	r := p.exec(env, name, args...)
	if r.exit != exit || !strings.Contains(r.out, want) {
		p.t.Fatalf("%s: exit %d, want %d and %q\n%s%s", line, r.exit, exit, want, r.out, r.err)
	}
	return r.out
}

// composePlugin brings an application up with the Compose plugin, uses it and removes it.
func composePlugin(f *fleet, host, from string) {
	p := newCLIPlugins(f, host, from)
	p.expect(0, "docker compose up --build -d --wait", "") // web exits unless store was healthy first
	up := p.expect(0, "skep compose ps -q", "")
	p.expect(0, "docker compose ps --format {{.Service}}:{{.Health}}:{{.Ports}}", "web:healthy:0.0.0.0:8091->80/tcp")
	p.expect(0, "skep compose logs --no-log-prefix web", "serving\n")
	p.expect(0, "skep compose exec -T web cat /run/secrets/word /motto /inline /built", "honey\nall for one\nmade of today\nbuilt\n")
	p.expect(1, "skep compose exec -T web test -e /nothing", "")
	p.expect(0, "docker compose run --rm -T tool", "rows\n")
	p.expect(0, "docker compose cp DIR/word store:/tmp/word", "")
	p.expect(0, "docker compose cp store:/tmp/word DIR/back", "")
	if b, err := os.ReadFile(filepath.Join(p.dir, "back")); string(b) != "honey\n" {
		f.t.Errorf("copied out: %q, %v", b, err)
	}
	p.expect(0, "docker compose up -d --wait", "")
	if again := p.expect(0, "docker compose ps -a -q", ""); again != up {
		f.t.Errorf("nothing has changed, but there were\n%sand now are\n%s", up, again)
	}
	p.checkWatch()
	p.expect(0, "docker compose --profile tools up -d", "")
	p.expect(0, "docker compose --profile tools ps -a --services", "tool\n")
	p.expect(0, "docker compose --profile tools down -v --rmi local", "")
	f.nothingLeft()
}

// checkWatch changes a file and waits until `compose watch` has synced it into the container.
func (p cliPlugins) checkWatch() {
	env, name, args := p.command("skep compose watch --no-up")
	var said strings.Builder
	watch := exec.Command(name, args...)
	watch.Env, watch.Stdout, watch.Stderr = append(os.Environ(), env...), &said, &said
	if err := watch.Start(); err != nil {
		p.t.Fatal(err)
	}
	defer func() {
		watch.Process.Signal(syscall.SIGINT)
		if err := watch.Wait(); p.t.Failed() {
			p.t.Logf("watch: %v\n%s", err, said.String())
		}
	}()
	var written time.Time
	p.eventually("the changed page", func() string {
		// Rewrite the file periodically, because nothing signals that the watch has started.
		// Compose syncs only after half a second without changes.
		if time.Since(written) > 3*time.Second {
			if err := os.WriteFile(filepath.Join(p.dir, "site", "index.html"), []byte("second\n"), 0o644); err != nil {
				return err.Error()
			}
			written = time.Now()
		}
		if page := p.expect(0, "docker compose exec -T web wget -q -O - http://127.0.0.1/", ""); page != "second\n" {
			return page
		}
		return ""
	})
}

// buildx builds with Docker's buildx plugin through the daemon's BuildKit.
func buildx(f *fleet, host, from string) {
	p := newCLIPlugins(f, host, from)
	p.expect(0, "docker buildx inspect", "running")
	p.expect(0, "docker buildx build -t bees:1 --load DIR", "")
	p.expect(0, "docker run --rm bees:1 cat /built", "built\n")
	p.expect(0, "docker build -t bees:2 --build-arg BUILDKIT_INLINE_CACHE=1 DIR", "")
	p.expect(0, "skep buildx build -o DIR/out DIR", "")
	if b, err := os.ReadFile(filepath.Join(p.dir, "out", "site", "index.html")); string(b) != "first\n" {
		f.t.Errorf("written out: %q, %v", b, err)
	}
	p.expect(0, "docker buildx build -o type=oci,dest=DIR/image.tar --cache-to type=local,dest=DIR/cache -t bees:3 DIR", "")
	p.expect(0, "docker load -i DIR/image.tar", "Loaded image: bees:3")
	p.expect(0, "docker buildx du", "Reclaimable:")
	p.expect(0, "docker image rm bees:1 bees:2 bees:3", "")
	p.expect(0, "docker buildx prune -af", "Total:")
	p.expect(0, "docker buildx du", "Total:\t\t0B")
	f.nothingLeft()
}
