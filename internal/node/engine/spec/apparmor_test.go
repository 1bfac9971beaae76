package spec

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/node/hostinfo"
)

func TestTheAppArmorProfileIsReplacedByOneWithoutTheKernelsCryptoAPI(t *testing.T) {
	dir := t.TempDir()
	parser := filepath.Join(dir, "apparmor_parser") // records its arguments and input
	if err := os.WriteFile(parser, []byte("#!/bin/sh\n{ echo \"$@\"; cat; } >\"$0.got\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	for _, enabled := range []bool{false, true} {
		if err := (Daemon{Host: hostinfo.Host{AppArmor: enabled}}).ReplaceAppArmor(); err != nil {
			t.Fatal(err)
		}
		got, _ := os.ReadFile(parser + ".got")
		// The seccomp profile allows socketcall, and counts on this rule.
		if replaced := strings.HasPrefix(string(got), "-Kr") && strings.Contains(string(got), "deny network alg,"); replaced != enabled {
			t.Errorf("AppArmor enabled: %t; the parser got:\n%s", enabled, got)
		}
	}
}
