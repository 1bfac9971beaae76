package record

import (
	"slices"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	apinetwork "github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/api/filters"
)

// TestFilter checks the filters of ps --filter, with and without -a.
func TestFilter(t *testing.T) {
	s := open(t, t.TempDir())
	p80, p53 := apinetwork.MustParsePort("80/tcp"), apinetwork.MustParsePort("53/udp")
	web, gone := plain("a", "web"), plain("b", "gone")
	web.State.Status, web.ImageID = container.StateRunning, "sha256:1"
	web.Config.ExposedPorts = apinetwork.PortSet{p53: {}}
	web.Sandbox.Ports = apinetwork.PortMap{p80: {{HostPort: "8080"}}}
	web.HostConfig.Annotations = map[string]string{"team": "x"}
	gone.State.Status, gone.State.ExitCode, gone.State.Finished, gone.ImageID = container.StateExited, 3, time.Now(), "sha256:2"
	for _, c := range []struct {
		key, value string
		all        bool
		want       []string
	}{
		{"exited", "3", true, []string{"gone"}},
		{"exited", "3", false, nil},
		{"status", "exited", false, []string{"gone"}},
		{"publish", "8080", true, []string{"web"}},
		{"publish", "8000-8100/tcp", true, []string{"web"}},
		{"publish", "80", true, nil},
		{"publish", "8080/udp", true, nil},
		{"expose", "80/tcp", true, []string{"web"}},
		{"expose", "53/udp", true, []string{"web"}},
		{"expose", "53", true, nil},
		{"ancestor", "tag", true, []string{"web"}},
		{"ancestor", "moved", true, nil},
		{"annotation", "team=x", true, []string{"web"}},
	} {
		passes, err := s.Filter(c.all, filters.Filters{c.key: {c.value: true}}, func(ref string) []string { return map[string][]string{"tag": {"sha256:0", "sha256:1"}}[ref] })
		if err != nil {
			t.Fatalf("%s=%s: %v", c.key, c.value, err)
		}
		var got []string
		for _, rec := range []Record{web, gone} {
			if passes(rec) {
				got = append(got, rec.Name)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s=%s, all %v: %q, want %q", c.key, c.value, c.all, got, c.want)
		}
	}
	for _, bad := range []string{"publish", "expose", "exited", "health", "is-task"} {
		if _, err := s.Filter(true, filters.Filters{bad: {"x:y": true}}, nil); !errdefs.IsInvalidArgument(err) {
			t.Errorf("%s=x:y: %v", bad, err)
		}
	}
}
