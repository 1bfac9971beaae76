package architecture

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestABuildStopsWithAnOlderGo gives the script that builds ask a Go of each version.
func TestABuildStopsWithAnOlderGo(t *testing.T) {
	t.Chdir(root)
	mod, err := os.ReadFile("go.mod")
	if err != nil {
		t.Fatal(err)
	}
	_, named, _ := strings.Cut(string(mod), "\ntoolchain ")
	named, _, _ = strings.Cut(named, "\n")
	for have, want := range map[string]struct {
		toolchain string
		good      bool
	}{"go1.27.1": {named, false}, named: {"local", true}, "go1.99.1": {"local", true}} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "go"), []byte("#!/bin/sh\necho "+have+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		run := func(args ...string) (string, error) {
			cmd := exec.Command("scripts/toolchain.sh", args...)
			cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
			out, err := cmd.CombinedOutput()
			return strings.TrimSpace(string(out)), err
		}
		if got, err := run(); err != nil || got != want.toolchain {
			t.Errorf("with %s builds use GOTOOLCHAIN=%s, %v; want %s", have, got, err, want.toolchain)
		}
		if got, err := run("check"); (err == nil) != want.good {
			t.Errorf("a build with %s: %v %s", have, err, got)
		}
	}
}
