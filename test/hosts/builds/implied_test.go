//go:build root

package builds

import (
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// impliedProject has no Compose file. Its image records what its build was given, and its entrypoint sets a variable.
var impliedProject = map[string]string{
	"Dockerfile": `FROM busybox
WORKDIR /app
COPY --chmod=755 . .
ARG API_URL
RUN --mount=type=secret,id=TOKEN,env=TOKEN echo "$API_URL $TOKEN $(ls .env 2>/dev/null)" | xargs >built
STOPSIGNAL SIGKILL
ENTRYPOINT ["./prepare"]
`,
	"prepare":    "#!/bin/sh\nexport PREPARED=yes\nexec \"$@\"\n",
	"Procfile":   "worker: echo \"$PREPARED ${DEBUG:-off} $(cat built)\"; sleep 1d\nclock: sleep 1d\n",
	".env":       "DEBUG=on\n",
	".gitignore": ".env\n",
}

func TestAProjectWithoutAComposeFile(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	f.CLI = "skep"

	dir := t.TempDir()
	for name, text := range impliedProject {
		fleet.WriteFile(t, filepath.Join(dir, name), text)
	}
	deploy := "stack deploy --resolve-image never -c " + filepath.Join(dir, "Dockerfile") + " "

	f.Do("m1", "stack seal --image busybox sealed")
	for _, stack := range []string{"plain", "sealed"} {
		f.Do("m1", "stack set "+stack+" API_URL=public TOKEN=private")
		f.Says("skep service scale "+stack+"_clock=1", "m1", deploy+stack)

		worker := f.Container(f.Running("m1", stack+"_worker", 1)[0])
		f.Prints("m1", "logs "+worker, "yes")
		f.OutputIs("yes off public private", "m1", "logs "+worker)
		f.Running("m1", stack+"_clock", 0)
	}

	f.OutputIs("yes", "m1", "service run plain_worker sh -c", "echo $PREPARED")

	f.Do("m1", "service scale --detach plain_clock=1")
	fleet.WriteFile(t, filepath.Join(dir, "changed"), "")
	f.Do("m1", deploy+"plain")
	f.Running("m1", "plain_clock", 1)
}
