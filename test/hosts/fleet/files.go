package fleet

import (
	"cmp"
	"os"
	"path/filepath"
	"testing"
)

// Repo returns the root of the repository. Tests run in a directory directly below test/hosts.
func Repo() string {
	dir, err := filepath.Abs("../../..")
	if err != nil {
		panic(err)
	}
	return dir
}

// SkepBin returns the program under test, which runs the skepd beside it. SKEP_BIN overrides it.
func SkepBin() string { return cmp.Or(os.Getenv("SKEP_BIN"), filepath.Join(Repo(), "bin", "skep")) }

// Built returns the path of a client that `make test-hosts` builds instead of taking it from Debian.
func Built(file string) string { return filepath.Join(Repo(), ".cache", "clients", file) }

// WriteFile writes text to path, for example a file of a build context.
func WriteFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// File returns the path of a new file.
func (f *Fleet) File(text string) string {
	path := filepath.Join(f.T.TempDir(), "file")
	WriteFile(f.T, path, text)
	return path
}

// ShippedRestic is the variable for a Fleet's Env with which its machines unpack their own restic.
const ShippedRestic = "SKEP_TEST_RESTIC="

// testRestic returns the variable that gives machines the result of scripts/build-test-restic.sh, if there is one. Long
// runs keep to the restic that ships.
func testRestic() []string {
	path := filepath.Join(Repo(), ".cache", "restic", "restic")
	if _, err := os.Stat(path); err != nil || os.Getenv("SKEP_LONG") != "" {
		return nil
	}
	return []string{ShippedRestic + path}
}
