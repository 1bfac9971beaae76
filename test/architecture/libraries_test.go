package architecture

import (
	"os/exec"
	"strings"
	"testing"
)

// TestOnlyTheGatewayLinksItsLibraries keeps the daemon and the command line small. They may import the packages
// of the gateway that define its messages and files.
func TestOnlyTheGatewayLinksItsLibraries(t *testing.T) {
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
