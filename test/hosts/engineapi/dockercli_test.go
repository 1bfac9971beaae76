//go:build root

package engineapi

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// docker runs everyday commands with the given docker binary.
func docker(f *fleet.Fleet, program, dir string) {
	f.CLI = program
	says := func(line, want string) {
		f.T.Helper()
		if out := f.Do("solo", line); !strings.Contains(out, want) {
			f.T.Fatalf("%s: want %q in\n%s", line, want, out)
		}
	}
	here := f.T.TempDir()
	word := filepath.Join(here, "word")
	stack := filepath.Join(here, "stack.yml")
	for file, text := range map[string]string{word: "honey\n", stack: "version: '3.8'\nservices: {web: {image: nginx, deploy: {replicas: 2}}}\n"} {
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			f.T.Fatal(err)
		}
	}
	says("version", "Server:")
	says("info", "Swarm: inactive")
	tagged := "Successfully tagged bees:latest"
	if program != "docker" { // Debian's has BuildKit built in
		tagged = "naming to docker.io/library/bees"
	}
	f.Says(tagged, "solo", "build -t bees --build-arg V=7 "+filepath.Join(dir, "app"))
	says("image ls bees", "latest")
	says("run -d --name hive -v comb:/comb bees sleep 600", "")
	says("cp "+word+" hive:/comb/word", "")
	says("exec hive cat /comb/word /version", "honey\nversion 7")
	says("ps --filter name=hive", "Up ")
	says("inspect --format {{.State.Status}} hive", "running")
	says("run --rm bees cat /version", "version 7")
	says("stats --no-stream hive", "hive")
	says("rm -f hive", "hive")
	says("volume rm comb", "comb")
	says("image rm bees", "Untagged: bees:latest")

	says("swarm init --advertise-addr eth0", "is now a manager")
	says("service create --name web --replicas 2 --update-monitor 100ms nginx", "converged")
	says("service ps web", "Running")
	says("service update --env-add A=b --update-monitor 5s web", "converged") // docker omits the word if it ends too soon
	says("service logs web", "")
	says("service rm web", "web")
	says("stack deploy -c "+stack+" hive", "Creating service hive_web")
	says("stack services hive", "hive_web")
	says("stack rm hive", "Removing service hive_web")
	says("node ls", "Leader")
	says("swarm leave --force", "Node left the swarm.")
	nothingLeft(f)
}
