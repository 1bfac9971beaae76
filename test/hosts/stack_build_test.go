package hosts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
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
	t.Parallel()
	f := newFleet(t, "m1", "w1")
	f.swarm([]string{"m1"}, []string{"w1"})
	f.load("busybox", "m1", "w1")
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "src"), 0o755); err != nil {
		t.Fatal(err)
	}
	save := func(name, text string) { writeFile(t, filepath.Join(dir, name), text) }
	for name, text := range map[string]string{
		"compose.yaml": builtStack, "vault": "first\n", "src/Dockerfile": builtDockerfile, "src/word": "one\n", "src/.dockerignore": "notes\n",
	} {
		save(name, text)
	}
	f.env = []string{"COLOUR=green"}
	file := " -c " + filepath.Join(dir, "compose.yaml")
	deploy := "stack deploy --strict" + file + " app"

	f.says("x-command", "m1", "stack config"+file)
	f.do("m1", deploy+" --dry-run")
	if _, err := os.Stat(filepath.Join(dir, "runs")); err == nil {
		t.Error("the secret of a build was read without a build")
	}
	f.says("To build it first, add --build", "m1", deploy)
	f.runsVersion("app_own", "green one from-vault")
	got := f.do("m1", "exec app_own.1 wc -c /run/secrets/password") + f.do("m1", "secret ls --format {{.Name}}")
	if got != "5 /run/secrets/passwordapp_password" {
		t.Errorf("the secrets: %s", got)
	}

	f.do("m1", "builder prune -af")
	save("src/notes", "ignored")
	save("src/word", "one\n")
	f.says("nothing had to change", "m1", deploy)

	save("src/word", "two\n")
	f.says("app_own:to-be-built", "m1", "stack diff"+file+" app")
	f.refused(1, "nowhere is not a node", "m1", deploy+" --build-node nowhere")
	f.says("Building own on w1", "m1", deploy+" --build-node w1")
	f.runsVersion("app_own", "green two from-vault")
	if cache := f.do("w1", "system df --format {{.Type}}={{.TotalCount}}"); strings.Contains(cache, "Build Cache=0") {
		t.Errorf("the worker has built nothing: %s", cache)
	}
	f.refused(1, "No such image", "m1", "image inspect app_own") // other stacks could guess that name

	f.env = []string{"COLOUR=blue"}
	f.do("m1", deploy+" --build")
	f.runsVersion("app_own", "blue two from-vault")
	f.runsVersion("app_named", "inline")
	f.do("m1", "image prune -af")
	f.do("w1", "image prune -af")
	f.do("m1", "stack rollback app 1")
	f.runsVersion("app_own", "green one from-vault")

	history := f.do("m1", "stack history --format {{.Revision}} app")
	save("src/Dockerfile", "FROM busybox AS chosen\nRUN exit 7\n")
	f.refused(1, "exit code: 7", "m1", deploy)
	save("compose.yaml", strings.Replace(builtStack, "[cat, vault]", "[cat, missing]", 1))
	f.refused(1, "secret password: cat: exit status 1", "m1", deploy)
	if now := f.do("m1", "stack history --format {{.Revision}} app"); now != history {
		t.Errorf("failed deploys have changed the revisions from %q to %q", history, now)
	}
}
