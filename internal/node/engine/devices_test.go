//go:build root

package engine

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
)

// A container gets a CDI device with its environment variable, and may use it. If the device does not exist,
// the container does not start.
func TestDescribedDevices(t *testing.T) {
	r := newRig(t)
	dir := t.TempDir()
	text := `{"cdiVersion": "0.6.0", "kind": "example.com/thing", "devices": [
		{"name": "one", "containerEdits": {"deviceNodes": [{"path": "/dev/thing", "hostPath": "/dev/null"}], "env": ["THING=one"]}}]}`
	r.must(os.WriteFile(filepath.Join(dir, "thing.json"), []byte(text), 0o600))
	r.deps.spec.Host.CDIDirs = []string{dir}
	asks := func(name string) func(*CreateRequest) {
		return func(q *CreateRequest) {
			q.Request.HostConfig.DeviceRequests = []container.DeviceRequest{{Driver: "cdi", DeviceIDs: []string{name}}}
		}
	}
	id := r.run([]string{"sh", "-c", "echo $THING; echo x > /dev/thing && test -c /dev/thing && echo used"}, asks("example.com/thing=one"))
	if code := r.end(id); code != 0 || r.logs(id) != "one\nused\n" {
		t.Errorf("ended with %d: %q", code, r.logs(id))
	}
	id = r.create([]string{"true"}, asks("example.com/thing=two"))
	if err := r.Start(t.Context(), id); err == nil || !strings.Contains(err.Error(), "CDI device injection failed: unresolvable CDI devices example.com/thing=two") {
		t.Errorf("an unknown device: %v", err)
	}
}
