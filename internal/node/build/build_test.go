package build

import (
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"
)

const stages = `ARG TAG=latest
FROM busybox:$TAG AS made
ARG WHO=nobody
RUN echo "hello $WHO" > /hello && cat /hello && echo careful >&2
RUN cat /proc/self/status
FROM busybox AS unused
RUN false
FROM busybox
ENV GREETING=/app/hello
WORKDIR /app
COPY --from=made /hello .
COPY . all/
ADD inner.tar /inner/
RUN <<END
cat /app/all/data /inner/deep
ls /app/all
END
LABEL a=b
CMD ["cat", "/app/hello"]
`

// TestVertexNamesMapToSteps checks that BuildKit's vertex names are mapped to the Dockerfile's instructions.
func TestVertexNamesMapToSteps(t *testing.T) {
	p, err := parsePlan([]byte(stages), "")
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"[made 1/3] FROM docker.io/library/busybox:latest": "FROM busybox:$TAG AS made",
		"[made 2/3] RUN echo":                              "RUN echo \"hello $WHO\" > /hello && cat /hello && echo careful >&2",
		"[made 2/4] ONBUILD RUN true":                      "FROM busybox:$TAG AS made",
		"[made 3/4] RUN echo":                              "RUN echo \"hello $WHO\" > /hello && cat /hello && echo careful >&2",
		"[stage-2 4/6] COPY . all/":                        "COPY . all/",
		"[stage-2  4/16] COPY --from=made /hello .":        "FROM busybox",
		"[internal] load .dockerignore":                    "",
		"[stage-9 1/1] FROM nothing":                       "",
		"[made 99999999999999999999/1] RUN":                "",
	} {
		got := ""
		if i := p.find(name); i >= 0 {
			got = p.steps[i].text
		}
		if got != want {
			t.Errorf("%q leads to %q, want %q", name, got, want)
		}
	}
}

// TestCachedStepsOutliveTheDaemon covers steps without a layer, which BuildKit's cache does not have.
func TestCachedStepsOutliveTheDaemon(t *testing.T) {
	file := filepath.Join(t.TempDir(), reportedFile)
	for daemon, want := range []bool{false, true, true} {
		var steps reportedSteps
		steps.load(file)
		for _, step := range []string{"LABEL a=b", "USER me"} {
			if got := steps.checkAndAdd(digest.FromString(step)); got != want {
				t.Errorf("daemon %d: step %s seen before = %t, want the opposite", daemon, step, got)
			}
		}
		if err := steps.save(file); err != nil {
			t.Fatal(err)
		}
	}
}

// TestEmptyRunIsCommentedOut checks that `RUN []`, which only the classic builder accepts, reaches BuildKit
// as a comment, and that line numbers do not change.
func TestEmptyRunIsCommentedOut(t *testing.T) {
	text := "FROM busybox\nRUN []\nRUN echo []\nRUN \\\n\n  []\nRUN [\"true\"]\n"
	p, err := parsePlan([]byte(text), "")
	if err != nil {
		t.Fatal(err)
	}
	want := "FROM busybox\n#UN []\nRUN echo []\n#UN \\\n\n# []\nRUN [\"true\"]\n"
	if got := string(p.forBuildKit([]byte(text))); got != want {
		t.Errorf("got  %q\nwant %q", got, want)
	}
	if i := p.find("[3/3] RUN true"); i != 4 {
		t.Errorf("the last command is step %d", i)
	}
}
