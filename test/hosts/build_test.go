package hosts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestBuild builds an application with both command lines, each through its own build API. RUN
// instructions can reach other containers.
func TestBuild(t *testing.T) {
	t.Parallel()
	both(t, func(t *testing.T, cli string) {
		f := newFleet(t, "solo")
		f.cli, f.env = cli, []string{"DOCKER_BUILDKIT=0"} // skep's command line ignores it
		f.load("busybox", "solo")
		f.load("nginx", "solo")
		f.do("solo", "run -d --name web nginx")
		web := f.do("solo", "inspect --format {{.NetworkSettings.Networks.bridge.IPAddress}} web")

		dir := t.TempDir()
		write := func(name, text string) {
			t.Helper()
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("data", "from the context\n")
		write(".dockerignore", "Dockerfile\n")
		write("Dockerfile", `FROM busybox AS fetch
ARG WEB
RUN i=0; until wget -q -O /page http://$WEB/; do i=$((i+1)); [ $i -lt 60 ] || exit 1; sleep 1; done
FROM busybox
COPY --from=fetch /page /
COPY . /context
CMD ["sh", "-c", "cat /page /context/*"]
`)
		f.do("solo", "build -t app --label a=b --iidfile "+filepath.Join(dir, "..", "id")+" --build-arg WEB="+web, dir)
		if out := f.do("solo", "run --rm app"); !strings.Contains(out, "nginx") || !strings.HasSuffix(out, "from the context") {
			t.Errorf("the image says %q", out)
		}
		id, err := os.ReadFile(filepath.Join(dir, "..", "id"))
		if got := f.do("solo", "inspect --format {{.Id}} app"); err != nil || string(id) != got {
			t.Errorf("the id is %s, told was %s, %v", got, id, err)
		}

		// A daemon that is killed during a RUN instruction leaves nothing of it behind.
		write("Dockerfile", "FROM busybox\nRUN touch /begun && sleep 1000\n")
		built := make(chan result, 1)
		go func() { built <- f.try("solo", "build", dir) }()
		runs := func() string { return f.exec(nil, skepBin(), "machine", "ssh", "solo", "ps ax").out }
		f.eventually("the command runs", func() string {
			if out := runs(); !strings.Contains(out, "sleep 1000") {
				return out
			}
			return ""
		})
		f.exec(nil, skepBin(), "machine", "ssh", "solo", "kill -9 $(cat /run/skep.pid)")
		if r := <-built; r.exit == 0 {
			t.Errorf("the build went well: %+v", r)
		}
		f.eventually("nothing is left of it", func() string {
			if r := f.try("solo", "ps -q"); r.exit != 0 {
				return r.err
			}
			if out := runs(); strings.Contains(out, "sleep 1000") {
				return out
			}
			return ""
		})
		write("Dockerfile", "FROM app\nRUN cat /page\n")
		f.do("solo", "build -t again", dir)
	})
}
