//go:build root

package nodes

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/node/runtime"
	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/releases"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const skepModule = "github.com/skep-dev/skep"

// TestGoInstall checks that the binary that `go install` builds from the last commit runs
// containers and services with the host's runc. They keep running when the binary is removed and a
// release build replaces it.
func TestGoInstall(t *testing.T) {
	fleet.Parallel(t)
	testenv.NeedRoot(t)
	fleet.OnlyInLongRun(t)
	if _, err := exec.LookPath("runc"); err != nil {
		t.Fatalf("%v: `make test-hosts` installs it", err)
	}
	commit := fleet.Output(t, fleet.Repo(), nil, "git", "rev-parse", "HEAD")
	bin := goInstall(t, commit)
	f, replace := releases.NewFleet(t, bin, []string{"m1"})

	number, err := os.ReadFile(filepath.Join(fleet.Repo(), "VERSION"))
	if err != nil {
		t.Fatal(err)
	}
	want := strings.TrimSpace(string(number)) + " " + commit[:7]
	if got := f.Do("m1", "version --format", "{{.Server.Version}} {{.Server.GitCommit}}"); got != want {
		t.Errorf("the daemon's version is %q, want %q", got, want)
	}
	if got := fleet.Output(t, "/", nil, "runc", "--version"); !strings.HasPrefix(got, "runc version "+f.Do("m1", "info --format {{.RuncCommit.ID}}")+"\n") {
		t.Errorf("the host's runc is not the daemon's: %s", got)
	}
	f.Load("busybox", "m1")
	if got := f.Do("m1", "run --rm --init busybox echo hello"); got != "hello" {
		t.Errorf("a container said %q", got)
	}
	f.Do("m1", "run -d --name stays busybox sleep 1000000")
	f.Swarm([]string{"m1"}, nil)
	f.Do("m1", "service create --detach --name web --replicas 2 --publish 8080:80 skep/whoami")
	f.Running("m1", "web", 2)
	answers(f, "web")
	socket := "DOCKER_HOST=unix://" + f.Socket("m1")
	if r := f.Exec([]string{socket}, bin, "registry", "enable"); r.Exit != 1 || !strings.Contains(r.Err, "no registry inside") {
		t.Errorf("registry enable: exit %d, %s", r.Exit, r.Err)
	}

	if err := os.Remove(bin); err != nil {
		t.Fatal(err)
	}
	f.Do("m1", "exec stays true")
	f.Do("m1", "service scale --detach web=3")
	f.Running("m1", "web", 3)
	pid := f.Do("m1", "inspect --format {{.State.Pid}} stays")
	replace("m1")
	f.Eventually("the released daemon serves", func() string {
		if version := f.Try("m1", "info --format {{.RuncCommit.ID}}"); strings.TrimSpace(version.Out) != runtime.PinnedRunc {
			return version.Out + version.Err
		}
		return ""
	})
	if got := f.Do("m1", "inspect --format {{.State.Pid}} stays"); got != pid {
		t.Errorf("the container has process %s, and had %s", got, pid)
	}
	f.Do("m1", "exec stays true")
	f.Running("m1", "web", 3)
	answers(f, "web")
}

// answers waits until a service answers at port 8080 of m1.
func answers(f *fleet.Fleet, service string) {
	f.T.Helper()
	f.Eventually(service+" answers", func() string {
		got, err := webclient.Ask(f, "tcp", "m1", 8080)
		if err != nil {
			return err.Error()
		}
		if got["Service"] != service {
			return "it is " + got["Service"]
		}
		return ""
	})
}

// goInstall runs `go install` for a commit in an empty directory and returns the binary's path. Go
// fetches the module from a clone of this repository. Dependencies come from this repository's
// module cache, where their checksums were verified.
func goInstall(t *testing.T, commit string) string {
	t.Helper()
	if fleet.Output(t, fleet.Repo(), nil, "git", "rev-parse", "--is-shallow-repository") != "false" {
		testenv.Missing(t, "go install needs a full clone")
	}
	dir := t.TempDir()
	clone := filepath.Join(dir, "skep.git")
	config := filepath.Join(dir, "gitconfig")
	fleet.WriteFile(t, config, "[safe]\n\tdirectory = *\n[url \"file://"+clone+"\"]\n\tinsteadOf = https://"+skepModule+"\n")
	env := []string{"GIT_CONFIG_GLOBAL=" + config, "GIT_CONFIG_NOSYSTEM=1"}
	fleet.Output(t, fleet.Repo(), env, "git", "clone", "--quiet", "--bare", "--shared", "--no-tags", ".", clone)
	fleet.Output(t, clone, env, "git", "update-ref", "refs/heads/under-test", commit)

	cache := fleet.Output(t, fleet.Repo(), nil, "go", "env", "GOMODCACHE")
	proxies := "file://" + filepath.Join(cache, "cache", "download") + "," + fleet.Output(t, fleet.Repo(), nil, "go", "env", "GOPROXY")
	work := filepath.Join(dir, "empty")
	if err := os.Mkdir(work, 0o700); err != nil {
		t.Fatal(err)
	}
	fleet.Output(t, work, append(env,
		"CGO_ENABLED=0", "GOFLAGS=-tags=grpcnotrace -trimpath -modcacherw", // as in make build, to reuse its build cache
		"GOBIN="+filepath.Join(dir, "bin"), "GOMODCACHE="+filepath.Join(dir, "mod"),
		"GOPROXY="+proxies, "GOPRIVATE="+skepModule, "GOSUMDB=off",
	), "nice", "go", "install", skepModule+"/cmd/skep@"+commit) // other tests run at the same time
	return filepath.Join(dir, "bin", "skep")
}
