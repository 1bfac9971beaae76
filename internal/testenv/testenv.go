// Package testenv has what tests need from their machine. Tests that need root, or the programs that `make build` writes,
// are in files with the build tag root, so that `make test` does the same for every user.
package testenv

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Missing skips a test because the machine lacks something that can be installed, such as a package or the git history.
// If SKEP_STRICT is set, as in `make test-long` and the workflows, a run without -short fails instead.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv("SKEP_STRICT") != "" && !testing.Short() {
		t.Fatalf("SKEP_STRICT allows no skip: "+format, args...)
	}
	t.Skipf(format, args...)
}

// NeedRoot skips a test that needs root, for example to run containers or to create mounts and namespaces.
func NeedRoot(t testing.TB) {
	t.Helper()
	needRootTag(t)

	if os.Getuid() != 0 {
		t.Skip("needs root")
	}
}

// needRootTag fails a test that `make test` would run although it needs more than Go.
func needRootTag(t testing.TB) {
	t.Helper()
	if !hasRootTag {
		t.Fatal("this test needs more than Go: put it into a file that begins with //go:build root")
	}
}

// Program returns the path of a program in bin, or skips the test if it is not built.
func Program(t testing.TB, name string) string {
	t.Helper()
	needRootTag(t)

	mod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		t.Fatalf("go env: %v", err)
	}
	path := filepath.Join(filepath.Dir(strings.TrimSpace(string(mod))), "bin", name)
	if _, err := os.Stat(path); err != nil {
		Missing(t, "%v: run `make build` first", err)
	}
	return path
}
