package hosts

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/version"
)

func TestBuildsAreComparedByCommit(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "skepd"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	sum := fmt.Sprintf("%x", sha256.Sum256(nil))
	for _, c := range []struct {
		ours, theirs, sum string
		same              bool
	}{
		{"abc1234", "abc12345", "", true}, {"abc1234", "def5678", "", false}, {"", "def5678", "", true},
		{"abc1234", "abc1234-dirty", "", false}, {"abc1234-dirty", "abc1234-dirty", "other", false},
		{"abc1234-dirty", "abc1234-dirty", sum, true}, {"unknown", "unknown", "other", false},
	} {
		r := &release{Build: version.Build{Version: "1.2.0", Commit: c.ours}, from: dir}
		f := &facts{arch: runtime.GOARCH, installed: "tar.gz", programSum: c.sum, build: version.Build{Version: "1.2.0", Commit: c.theirs}}
		if r.runsOn(f) != c.same {
			t.Errorf("%+v", c)
		}
	}
}

func TestProgramsThatDoNotFitNameTheNextCommand(t *testing.T) {
	r := &release{Build: version.Build{Commit: "abc1234"}, from: t.TempDir()}
	if _, err := r.programsFor(&facts{arch: "arm64", installed: "deb"}); !strings.Contains(fmt.Sprint(err), "make packages ARCHS=arm64") {
		t.Errorf("a host with a package: %v", err)
	}
	for commit, want := range map[string]string{"def5678\n": "make build GOARCH=other", "abc1234\n": "<nil>"} {
		dir := r.programDir("other")
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "commit"), []byte(commit), 0o600)); err != nil {
			t.Fatal(err)
		}
		if _, err := r.programsFor(&facts{arch: "other"}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("programs of %s: got %v, want %s", commit, err, want)
		}
	}
}
