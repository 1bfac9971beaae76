package hosts

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/testenv"
)

// releases returns the commits of the released builds, one for each storage format.
func releases(t *testing.T) []string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("testdata", "releases"))
	if err != nil {
		t.Fatal(err)
	}
	return strings.Fields(string(b))
}

// release builds skep at a commit and caches the binary.
func release(t *testing.T, commit string) (bin string) {
	t.Helper()
	testenv.NeedRoot(t)
	bin = filepath.Join(repo(), ".cache", "releases", "skep-"+commit)
	if _, err := os.Stat(bin); err == nil {
		return bin
	}
	look := exec.Command("git", "cat-file", "-e", commit+"^{commit}")
	if look.Dir = repo(); look.Run() != nil {
		t.Skipf("SKIPPED: the history has no commit %s: this is no full clone", commit)
	}
	if out, err := exec.Command(filepath.Join(repo(), "scripts", "build-release.sh"), commit, bin).CombinedOutput(); err != nil {
		t.Fatalf("the earlier skep cannot be built: %v\n%s", err, out)
	}
	return bin
}

// fleetOf creates machines whose daemons run the binary bin. replace switches one machine's daemon
// to the current build.
func fleetOf(t *testing.T, bin string, names []string) (f *fleet, replace func(machine string)) {
	t.Helper()
	dir, err := os.MkdirTemp(filepath.Dir(bin), "daemons.")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	link := func(machine, to string) {
		path := filepath.Join(dir, machine)
		if err := errors.Join(os.Symlink(to, path+".new"), os.Rename(path+".new", path)); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range names {
		link(n, bin)
	}
	daemon, settings := filepath.Join(dir, "daemon"), filepath.Join(dir, "daemon.json")
	if err := os.WriteFile(daemon, []byte("#!/bin/sh\nexec "+dir+"/$(hostname) daemon \"$@\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	writeFile(t, settings, `{
	"insecure-registries": ["0.0.0.0/0"],
	"labels": ["where=here"],
	"node-generic-resources": ["gpu=2"],
	"default-address-pools": [{"base": "172.20.0.0/14", "size": 24}],
	"default-ulimits": {"core": {"Name": "core", "Soft": 0, "Hard": 0}},
	"log-opts": {"max-size": "2m"},
	"exec-opts": ["native.cgroupdriver=cgroupfs"],
	"live-restore": false
}`)
	f = newCloudFleet(t, append([]string{"--daemon", daemon, "--daemon-arg=--config-file=" + settings}, names...)...)
	return f, func(machine string) {
		link(machine, skepBin())
		f.skep("machine", "ssh", machine, "kill $(cat /run/skep.pid)")
	}
}
