//go:build root

package daemon

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/skep-dev/skep/internal/testenv"
)

// TestDataOfANewerSkepIsLeftAlone checks that the daemon says what to do and changes nothing, not even the
// mode of the directory. Data with a missing or damaged format number is accepted.
func TestDataOfANewerSkepIsLeftAlone(t *testing.T) {
	testenv.NeedRoot(t)
	before := syscall.Umask(0o022)
	t.Cleanup(func() { syscall.Umask(before) })
	for text, refused := range map[string]bool{"": false, "1\n": false, "x": false, "2\n": true} {
		c := Config{DataRoot: t.TempDir(), ExecRoot: filepath.Join(t.TempDir(), "run")}
		if err := os.Chmod(c.DataRoot, 0o755); err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(c.DataRoot, "format")
		if text != "" {
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		_, err := makeDirs(&c)
		fi, statErr := os.Stat(c.DataRoot)
		if statErr != nil {
			t.Fatal(statErr)
		}
		_, made := os.Stat(c.ExecRoot)
		if refused {
			if err == nil || !strings.Contains(err.Error(), "newer") || fi.Mode().Perm() != 0o755 || made == nil {
				t.Errorf("%q: %v; the data root has the mode %v, and the exec root: %v", text, err, fi.Mode(), made)
			}
			continue
		}
		if format, again := checkFormat(c.DataRoot); err != nil || again != nil || format != dataFormat {
			t.Errorf("%q: %v; then the format is %d, %v", text, err, format, again)
		}
	}
}
