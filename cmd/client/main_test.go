package main

import (
	"os/exec"
	"strings"
	"testing"
)

// TestClientStaysSmall: every linked package is initialised whenever a command starts.
func TestClientStaysSmall(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "-tags", "grpcnotrace", ".").Output()
	if err != nil || len(out) == 0 {
		t.Fatal(err)
	}
	for name := range strings.Lines(string(out)) {
		for _, heavy := range []string{
			"github.com/moby/buildkit/", "github.com/containerd/containerd/", "github.com/hashicorp/", "github.com/google/nftables", "github.com/vishvananda/",
			"github.com/skep-dev/skep/internal/node/", "github.com/skep-dev/skep/internal/manager/",
			"github.com/compose-spec/", "github.com/santhosh-tekuri/jsonschema/",
		} {
			if strings.HasPrefix(name, heavy) {
				t.Errorf("the client links %s, want it left out", name)
			}
		}
	}
}
