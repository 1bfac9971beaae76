//go:build root

package engine

import (
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
)

// TestLogAttrsWritten checks that log attributes pass through the shim into the file, and are read back.
func TestLogAttrsWritten(t *testing.T) {
	r := newRig(t)
	id := r.run([]string{"sh", "-c", "echo one; echo two >&2"}, func(q *CreateRequest) {
		q.Request.Config.Labels = map[string]string{"tier": `a "b"`}
		q.Request.Config.Env = []string{"COLOUR=red", "SECRET=not asked for"}
		q.Request.HostConfig.LogConfig = container.LogConfig{Config: map[string]string{"labels": "tier", "env": "COLOUR", "tag": "{{.ImageName}}"}}
	})
	r.end(id)
	want := map[string]string{"tier": `a "b"`, "COLOUR": "red", "tag": "busybox:1"}
	n := 0
	r.must(r.Logs(t.Context(), id, LogsOptions{Stdout: true, Stderr: true, Tail: -1}, nil, func(e LogEntry) error {
		n++
		if diff := cmp.Diff(want, e.Attrs); diff != "" {
			t.Errorf("%s: %s", e.Line, diff)
		}
		return nil
	}))
	if n != 2 {
		t.Errorf("%d lines", n)
	}
	data, err := os.ReadFile(r.deps.records.LogPath(id))
	r.must(err)
	if s := `","attrs":{"COLOUR":"red","tag":"busybox:1","tier":"a \"b\""},"time":"`; strings.Count(string(data), s) != 2 {
		t.Errorf("the log lacks %s:\n%s", s, data)
	}
}
