//go:build root

package builds

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestBuild builds an application with both command lines, each through its own build API. RUN
// instructions can reach other containers.
func TestBuild(t *testing.T) {
	fleet.Parallel(t)
	fleet.BothCLIs(t, func(t *testing.T, cli string) {
		f := fleet.New(t, "solo")
		f.CLI, f.Env = cli, []string{"DOCKER_BUILDKIT=0"} // skep's command line ignores it
		f.Load("busybox", "solo")
		f.Load("nginx", "solo")
		f.Do("solo", "run -d --name web nginx")
		web := f.Do("solo", "inspect --format {{.NetworkSettings.Networks.bridge.IPAddress}} web")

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
		f.Do("solo", "build -t app --label a=b --iidfile "+filepath.Join(dir, "..", "id")+" --build-arg WEB="+web, dir)
		if out := f.Do("solo", "run --rm app"); !strings.Contains(out, "nginx") || !strings.HasSuffix(out, "from the context") {
			t.Errorf("the image says %q", out)
		}
		id, err := os.ReadFile(filepath.Join(dir, "..", "id"))
		if got := f.Do("solo", "inspect --format {{.Id}} app"); err != nil || string(id) != got {
			t.Errorf("the id is %s, told was %s, %v", got, id, err)
		}

		// A daemon that is killed during a RUN instruction leaves nothing of it behind.
		write("Dockerfile", "FROM busybox\nRUN touch /begun && sleep 1000\n")
		built := make(chan fleet.Result, 1)
		go func() { built <- f.Try("solo", "build", dir) }()
		runs := func() string { return f.Exec(nil, fleet.SkepBin(), "machine", "ssh", "solo", "ps ax").Out }
		f.Eventually("the command runs", func() string {
			if out := runs(); !strings.Contains(out, "sleep 1000") {
				return out
			}
			return ""
		})
		f.Exec(nil, fleet.SkepBin(), "machine", "ssh", "solo", "kill -9 $(cat /run/skep.pid)")
		if r := <-built; r.Exit == 0 {
			t.Errorf("the build went well: %+v", r)
		}
		f.Eventually("nothing is left of it", func() string {
			if r := f.Try("solo", "ps -q"); r.Exit != 0 {
				return r.Err
			}
			if out := runs(); strings.Contains(out, "sleep 1000") {
				return out
			}
			return ""
		})
		write("Dockerfile", "FROM app\nRUN cat /page\n")
		f.Do("solo", "build -t again", dir)
	})
}
