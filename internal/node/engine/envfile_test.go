//go:build root

package engine

import (
	"bytes"
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
)

// TestEnvFile checks that every process of the container gets the file's variables, and that they are neither
// stored on disk nor shown.
func TestEnvFile(t *testing.T) {
	r := newRig(t)
	file := filepath.Join(t.TempDir(), "env")
	r.must(os.WriteFile(file, []byte("HUSH=top-s3cret\nline\x00A=over\x00"), 0o600))
	id, err := r.tryCreate([]string{"sh", "-c", `echo "$HUSH|$A|$B"; exec sleep 1000`}, func(q *CreateRequest) {
		q.EnvFile, q.Request.Env = file, []string{"A=a", "B=b"}
		q.Request.Healthcheck = &container.HealthConfig{Test: []string{"CMD-SHELL", `test "$A" = over`}, Interval: 1e7, Retries: 1}
	})
	r.must(err)
	r.must(r.Start(t.Context(), id))
	eventually(t, "the health check has its variables", func() bool {
		in := r.inspect(id)
		return in.State.Health != nil && in.State.Health.Status == container.Healthy
	})
	if out, code := r.exec(id, "sh", "-c", `echo "$HUSH|$A|$B"`); out != "top-s3cret\nline|over|b\n" || code != 0 {
		t.Errorf("exec: %q %d", out, code)
	}
	eventually(t, "the main process has the variables", func() bool { return r.logs(id) == "top-s3cret\nline|over|b\n" })
	in, err := r.Inspect(t.Context(), id, true)
	r.must(err)
	shown, err := json.Marshal(in)
	if r.must(err); bytes.Contains(shown, []byte("s3cret")) || strings.Contains(strings.Join(in.Config.Env, " "), "HUSH") {
		t.Errorf("inspect shows the secret variable: %s", shown)
	}
	r.must(filepath.WalkDir(r.cfg.DataRoot, func(path string, d fs.DirEntry, err error) error {
		if path == r.programsDir() {
			return fs.SkipDir // the test binary, which contains the secret, may be among the programs
		}
		if err != nil || !d.Type().IsRegular() || strings.HasSuffix(path, "-json.log") {
			return nil // the log has what the container itself has printed
		}
		if raw, err := os.ReadFile(path); err == nil && bytes.Contains(raw, []byte("s3cret")) {
			t.Errorf("%s contains the secret value", path)
		}
		return nil
	}))
	r.must(r.Stop(t.Context(), id, StopOptions{Timeout: ptr(0)}))
	r.must(os.Remove(file))
	if err := r.Start(t.Context(), id); err == nil || !strings.Contains(err.Error(), "secret variables") {
		t.Errorf("without its file: %v", err)
	}
}
