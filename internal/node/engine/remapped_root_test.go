//go:build root

package engine

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/moby/sys/user"

	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/testenv"
)

// remappedTests are the tests that also run with containers in their own user namespaces.
var remappedTests = []string{
	"TestLifeCycle", "TestSnapshotsOfOthersStay", "TestAdopt", "TestExec", "TestCopyIn", "TestCommit", "TestSubpath",
}

// TestRemapped runs the engine's central tests as with --userns-remap, on a host whose
// mounts are shared, as systemd makes them.
func TestRemapped(t *testing.T) {
	testenv.NeedRoot(t)
	if p := newRig(t).Programs(); !p.MapsUsers() {
		t.Skipf("the host's runc %s cannot map users; run scripts/build-runtime.sh for one that can", p.RuncVersion)
	}
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^("+strings.Join(remappedTests, "|")+")$", "-test.v")
	cmd.Env = append(os.Environ(), remapped+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	out, err := cmd.CombinedOutput()
	passed := strings.Count(string(out), "\n--- PASS: ")
	if err != nil || passed != len(remappedTests) {
		t.Errorf("%d of %d passed, %v:\n%s", passed, len(remappedTests), err, out)
	}
}

// remappedHost returns this host with a user mapping for containers.
func remappedHost(host hostinfo.Host) *hostinfo.Host {
	all := []user.IDMap{{ID: 0, ParentID: 100000, Count: 65536}}
	host.Users = hostinfo.Users{IdentityMapping: user.IdentityMapping{UIDMaps: all, GIDMaps: all}}
	return &host
}

// TestSnapshotsOfOthersStay checks that after a container and its layer are removed, running containers keep
// their files and new ones can be created.
func TestSnapshotsOfOthersStay(t *testing.T) {
	r := newRig(t)
	gone, runs := r.create(nil, nil), r.run(forever, nil)
	r.must(r.Remove(t.Context(), gone, RemoveOptions{}))
	r.must(r.store.Collect(r.deps.namespaced(t.Context())))
	if out, code := r.exec(runs, "cat", "/data/seed"); code != 0 || out != "seed\n" {
		t.Errorf("the container that runs has %q (%d)", out, code)
	}
	r.end(r.run([]string{"true"}, nil))
}
