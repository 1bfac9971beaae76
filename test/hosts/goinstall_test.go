package hosts

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/testenv"
)

const skepModule = "github.com/skep-dev/skep"

// TestGoInstall checks that the binary that `go install` builds from the last commit runs
// containers and services with the host's runc. They keep running when the binary is removed and a
// release build replaces it.
func TestGoInstall(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	if os.Getenv("SKEP_LONG") == "" {
		t.Skip("SKIPPED: it compiles everything again: make test-long")
	}
	if _, err := exec.LookPath("runc"); err != nil {
		t.Fatalf("%v: run `scripts/deps.sh test` first", err)
	}
	commit := output(t, repo(), nil, "git", "rev-parse", "HEAD")
	bin := goInstall(t, commit)
	f, replace := fleetOf(t, bin, []string{"m1"})

	number, err := os.ReadFile(filepath.Join(repo(), "VERSION"))
	if err != nil {
		t.Fatal(err)
	}
	want := strings.TrimSpace(string(number)) + " " + commit[:7]
	if got := f.do("m1", "version --format", "{{.Server.Version}} {{.Server.GitCommit}}"); got != want {
		t.Errorf("the daemon's version is %q, want %q", got, want)
	}
	if got := output(t, "/", nil, "runc", "--version"); !strings.HasPrefix(got, "runc version "+f.do("m1", "info --format {{.RuncCommit.ID}}")+"\n") {
		t.Errorf("the host's runc is not the daemon's: %s", got)
	}
	f.load("busybox", "m1")
	if got := f.do("m1", "run --rm --init busybox echo hello"); got != "hello" {
		t.Errorf("a container said %q", got)
	}
	f.do("m1", "run -d --name stays busybox sleep 1000000")
	f.swarm([]string{"m1"}, nil)
	f.do("m1", "service create --detach --name web --replicas 2 --publish 8080:80 skep/whoami")
	f.running("m1", "web", 2)
	f.answers("web")
	socket := "DOCKER_HOST=unix://" + filepath.Join(f.root, "m1", "skep.sock")
	if r := f.exec([]string{socket}, bin, "registry", "start"); r.exit != 1 || !strings.Contains(r.err, "no registry inside") {
		t.Errorf("registry start: exit %d, %s", r.exit, r.err)
	}

	if err := os.Remove(bin); err != nil {
		t.Fatal(err)
	}
	f.do("m1", "exec stays true")
	f.do("m1", "service scale --detach web=3")
	f.running("m1", "web", 3)
	pid := f.do("m1", "inspect --format {{.State.Pid}} stays")
	replace("m1")
	f.eventually("the released daemon serves", func() string {
		if version := f.try("m1", "info --format {{.RuncCommit.ID}}"); !strings.HasPrefix(version.out, "1.5.") {
			return version.out + version.err
		}
		return ""
	})
	if got := f.do("m1", "inspect --format {{.State.Pid}} stays"); got != pid {
		t.Errorf("the container has process %s, and had %s", got, pid)
	}
	f.do("m1", "exec stays true")
	f.running("m1", "web", 3)
	f.answers("web")
}

// answers waits until a service answers at port 8080 of m1.
func (f *fleet) answers(service string) {
	f.t.Helper()
	f.eventually(service+" answers", func() string {
		got, err := f.ask("tcp", "m1", 8080)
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
	if output(t, repo(), nil, "git", "rev-parse", "--is-shallow-repository") != "false" {
		t.Skip("SKIPPED: go install needs a full clone")
	}
	dir := t.TempDir()
	clone := filepath.Join(dir, "skep.git")
	config := filepath.Join(dir, "gitconfig")
	writeFile(t, config, "[safe]\n\tdirectory = *\n[url \"file://"+clone+"\"]\n\tinsteadOf = https://"+skepModule+"\n")
	env := []string{"GIT_CONFIG_GLOBAL=" + config, "GIT_CONFIG_NOSYSTEM=1"}
	output(t, repo(), env, "git", "clone", "--quiet", "--bare", "--shared", "--no-tags", ".", clone)
	output(t, clone, env, "git", "update-ref", "refs/heads/under-test", commit)

	cache := output(t, repo(), nil, "go", "env", "GOMODCACHE")
	proxies := "file://" + filepath.Join(cache, "cache", "download") + "," + output(t, repo(), nil, "go", "env", "GOPROXY")
	work := filepath.Join(dir, "empty")
	if err := os.Mkdir(work, 0o700); err != nil {
		t.Fatal(err)
	}
	output(t, work, append(env,
		"CGO_ENABLED=0", "GOFLAGS=-tags=grpcnotrace -trimpath -modcacherw", // as in make build, to reuse its build cache
		"GOBIN="+filepath.Join(dir, "bin"), "GOMODCACHE="+filepath.Join(dir, "mod"),
		"GOPROXY="+proxies, "GOPRIVATE="+skepModule, "GOSUMDB=off",
	), "nice", "go", "install", skepModule+"/cmd/skep@"+commit) // other tests run at the same time
	return filepath.Join(dir, "bin", "skep")
}

// output runs a program that must succeed and returns what it printed, trimmed.
func output(t *testing.T, dir string, env []string, name string, args ...string) string {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	var complaint strings.Builder
	cmd.Stderr = &complaint
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s%s", name, strings.Join(args, " "), err, out, complaint.String())
	}
	return strings.TrimSpace(string(out))
}
