package image

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
)

// TestChangesExpandVariables checks that variables from the image and from earlier instructions are expanded.
func TestChangesExpandVariables(t *testing.T) {
	was := dockerspec.DockerOCIImageConfig{}
	was.Env = []string{"PATH=/bin"}
	c, err := parseChanges(was, []string{"ENV PATH=/opt/x:$PATH PORTS='80 443'", "WORKDIR ${PATH%%:*}", `LABEL a="$PATH" b='$PATH'`, "EXPOSE $PORTS", "CMD echo $PATH"})
	if err != nil {
		t.Fatal(err)
	}
	got := []any{c.Env, c.WorkingDir, c.Labels, len(c.ExposedPorts), c.Cmd, was.Env}
	want := []any{[]string{"PATH=/opt/x:/bin", "PORTS=80 443"}, "/opt/x", map[string]string{"a": "/opt/x:/bin", "b": "$PATH"}, 2, []string{"/bin/sh", "-c", "echo $PATH"}, []string{"PATH=/bin"}}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

func TestBadChanges(t *testing.T) {
	for change, want := range map[string]string{
		"RUN true":                 "run is not a valid change command",
		"CMD":                      "CMD requires at least one argument",
		`ENV A="open`:              "matching",
		"EXPOSE http":              "http",
		"HEALTHCHECK --x=1s CMD a": "unknown flag: --x",
	} {
		if _, err := parseChanges(dockerspec.DockerOCIImageConfig{}, []string{change}); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", change, err, want)
		}
	}
}

func FuzzChanges(f *testing.F) {
	f.Add(`ENV A="b c" D=\ e`)
	f.Add(`HEALTHCHECK --interval=1s CMD ["a"]`)
	f.Fuzz(func(t *testing.T, line string) { parseChanges(dockerspec.DockerOCIImageConfig{}, []string{line}) })
}
