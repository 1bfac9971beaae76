//go:build root

package availability

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

func TestAnArchiveThatTimedOutIsSkippedForAWhile(t *testing.T) {
	dir := t.TempDir()
	// This pgbackrest records the file's name, and exits with it. timeout passes 124 on as if the time had run out.
	if err := os.WriteFile(filepath.Join(dir, "pgbackrest"), []byte("#!/bin/sh\necho $2 >>$TMPDIR/asked\nexit $2\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	get := func(name string, found bool) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "../../../examples/postgres-ha/image/get-wal", name, "path")
		cmd.Env = []string{"TMPDIR=" + dir, "PATH=" + dir + ":" + os.Getenv("PATH")}
		if out, err := cmd.CombinedOutput(); (err == nil) != found {
			t.Errorf("file %s: %v\n%s", name, err, out)
		}
	}
	get("1", false) // a file that is missing causes no pause
	get("0", true)
	get("124", false)
	get("0", false)
	if err := os.Chtimes(filepath.Join(dir, "archive-timed-out"), time.Time{}, time.Now().Add(-time.Minute)); err != nil {
		t.Error(err)
	}
	get("0", true)
	if asked, err := os.ReadFile(filepath.Join(dir, "asked")); string(asked) != "1\n0\n124\n0\n" {
		t.Errorf("the archive was asked for %q: %v", asked, err)
	}
}
