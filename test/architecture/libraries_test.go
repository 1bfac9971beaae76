package architecture

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
)

// TestOnlyTheGatewayLinksItsLibraries keeps the daemon and the command line small.
func TestOnlyTheGatewayLinksItsLibraries(t *testing.T) {
	t.Chdir(root)
	out, err := exec.Command("go", "list", "-deps", "./cmd/skep", "./cmd/client").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, library := range []string{"github.com/mholt/acmez", "github.com/quic-go/"} {
		if strings.Contains(string(out), library) {
			t.Errorf("the daemon or the command line links %s", library)
		}
	}
}

// TestResticSharesTheDaemonsLibraries keeps a build from compiling two versions of gRPC and other large modules.
func TestResticSharesTheDaemonsLibraries(t *testing.T) {
	t.Chdir(root)
	ours := required(t, "go.mod")
	for module, version := range required(t, "third_party/restic/go.mod") {
		if want, ok := ours[module]; ok && version != want {
			t.Errorf("restic has %s %s, and skep %s: `go get` the newer one in the other module", module, version, want)
		}
	}
}

// required returns the versions of the modules that a go.mod names.
func required(t *testing.T, file string) map[string]string {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	mod, err := modfile.Parse(file, text, nil)
	if err != nil {
		t.Fatal(err)
	}
	versions := map[string]string{}
	for _, r := range mod.Require {
		versions[r.Mod.Path] = r.Mod.Version
	}
	return versions
}
