package dbpassword

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestNoServerStartsWithAnEmptyPassword(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "docker-entrypoint.sh"), []byte("#!/bin/sh\necho started\n"), 0o700); err != nil {
		t.Fatal(err)
	}

	scripts := map[string]string{RedisVariable: RedisScript}
	for _, s := range servers {
		scripts[s.Variables[0]] = s.script
	}

	for variable, script := range scripts {
		for _, password := range []string{"", "sesame"} {
			cmd := exec.CommandContext(t.Context(), "sh", "-c", script, "server", "docker-entrypoint.sh")
			cmd.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "PGDATA=" + dir, "TMPDIR=" + dir, variable + "=" + password}

			out, err := cmd.CombinedOutput()
			if started := strings.Contains(string(out), "started"); started != (password != "") {
				t.Errorf("with %s=%s, the result is %v: %s", variable, password, err, out)
			}
		}
	}
}
