//go:build root

package builds

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

const builtStack = `
x-quick: &quick
  stop_signal: SIGKILL
  command: [sleep, "3600"]
services:
  own:
    <<: *quick
    build:
      context: src
      target: chosen
      args: {COLOUR: "${COLOUR}"}
      secrets: [token]
    secrets: [password]
    deploy:
      update_config: {monitor: 100ms}
      placement: {constraints: [node.role == worker]}
  named:
    <<: *quick
    image: busybox:1
    build:
      context: src
      dockerfile_inline: |
        FROM busybox
        RUN echo inline >/version
    deploy:
      update_config: {monitor: 100ms}
secrets:
  token:
    x-command: sh -c 'echo ran >>runs; echo from-vault'
  password:
    x-command: [cat, vault]
`

const builtDockerfile = `FROM busybox AS chosen
ARG COLOUR
COPY word /
RUN --mount=type=secret,id=token echo "$COLOUR $(cat /word /run/secrets/token)" | xargs >/version
FROM scratch
`

// TestStackBuilds deploys a file with builds and with secrets from commands, without a registry.
func TestStackBuilds(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "m1", "w1")
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "src"), 0o755); err != nil {
		t.Fatal(err)
	}
	save := func(name, text string) { fleet.WriteFile(t, filepath.Join(dir, name), text) }
	for name, text := range map[string]string{
		"compose.yaml": builtStack, "vault": "first\n", "src/Dockerfile": builtDockerfile, "src/word": "one\n", "src/.dockerignore": "notes\n",
	} {
		save(name, text)
	}
	f.Env = []string{"COLOUR=green"}
	file := " -c " + filepath.Join(dir, "compose.yaml")
	deploy := "stack deploy --strict" + file + " app"

	f.Says("x-command", "m1", "stack config"+file)
	f.Do("m1", deploy+" --dry-run")
	if _, err := os.Stat(filepath.Join(dir, "runs")); err == nil {
		t.Error("the secret of a build was read without a build")
	}
	f.Says("To build it first, add --build", "m1", deploy)
	runsVersion(f, "app_own", "green one from-vault")
	got := f.Do("m1", "exec app_own.1 wc -c /run/secrets/password") + f.Do("m1", "secret ls --format {{.Name}}")
	if got != "5 /run/secrets/passwordapp_password" {
		t.Errorf("the secrets: %s", got)
	}

	f.Do("m1", "builder prune -af")
	save("src/notes", "ignored")
	save("src/word", "one\n")
	f.Says("nothing had to change", "m1", deploy)

	save("src/word", "two\n")
	f.Says("app_own:to-be-built", "m1", "stack diff"+file+" app")
	f.Refused(1, "nowhere is not a node", "m1", deploy+" --build-node nowhere")
	f.Says("Building own on w1", "m1", deploy+" --build-node w1")
	runsVersion(f, "app_own", "green two from-vault")
	if cache := f.Do("w1", "system df --format {{.Type}}={{.TotalCount}}"); strings.Contains(cache, "Build Cache=0") {
		t.Errorf("the worker has built nothing: %s", cache)
	}
	f.Refused(1, "No such image", "m1", "image inspect app_own") // other stacks could guess that name

	f.Env = []string{"COLOUR=blue"}
	f.Do("m1", deploy+" --build")
	runsVersion(f, "app_own", "blue two from-vault")
	runsVersion(f, "app_named", "inline")
	f.Do("m1", "image prune -af")
	f.Do("w1", "image prune -af")
	f.Do("m1", "stack rollback app 1")
	runsVersion(f, "app_own", "green one from-vault")

	save("src/Dockerfile", "FROM busybox AS chosen\nRUN exit 7\n")
	f.Refused(2, "exit code: 7", "m1", deploy)
	f.Says("the image of service app_own could not be built", "m1", "stack history app")

	history := f.Do("m1", "stack history --format {{.Revision}} app")
	save("compose.yaml", strings.Replace(builtStack, "[cat, vault]", "[cat, missing]", 1))
	f.Refused(1, "secret password: cat: exit status 1", "m1", deploy)
	if now := f.Do("m1", "stack history --format {{.Revision}} app"); now != history {
		t.Errorf("a refused deploy has changed the revisions from %q to %q", history, now)
	}
}
