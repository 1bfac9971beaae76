//go:build root

package licenses

import (
	"debug/buildinfo"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/testenv"
)

// The program prints a licence for every module in its build information.
func TestEveryLinkedModuleHasItsLicence(t *testing.T) {
	info, err := buildinfo.ReadFile(testenv.Program(t, "skepd"))
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if err := write(&out, bin); err != nil {
		t.Fatal(err)
	}
	for _, m := range info.Deps {
		if m.Replace != nil && strings.HasPrefix(m.Replace.Path, "./third_party/") {
			continue // written for skep
		}
		if !strings.Contains(out.String(), "\n"+m.Path+" "+m.Version+"\n") {
			t.Errorf("no licence of %s %s", m.Path, m.Version)
		}
	}
	for _, name := range []string{
		"skep", "Go", "github.com/opencontainers/runc v", "github.com/olareg/olareg v", "tini (Debian)",
		"github.com/restic/restic v", "github.com/restic/chunker v",
	} {
		if !strings.Contains(out.String(), "\n"+name) {
			t.Errorf("no licence of %s", name)
		}
	}
}
