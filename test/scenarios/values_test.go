package scenarios

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

const configurable = `
name: ${STACK:-app}
services:
  web:
    image: ${IMAGE:-busybox}
    environment: {GREETING: "${GREETING:-none}"}
    ports: ["${PORT:-80}:${PORT:-80}"]
    deploy: {replicas: 0}
  debug:
    image: busybox
    profiles: [debug]
`

func TestAColleaguesValuesDoNotSteerAnAdminsDeploy(t *testing.T) {
	for name, value := range map[string]string{"STACK": "bank", "IMAGE": "skep/whoami", "COMPOSE_PROFILES": "debug"} {
		t.Run(name, func(t *testing.T) {
			inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
				t.Chdir(t.TempDir())
				fleet.WriteFile(t, "compose.yaml", configurable)
				f.Do("m1", "stack seal app --image busybox --port 8080")
				colleague := operator(f, "app")

				colleague.Do("stack set app GREETING=hello PORT=8080")
				f.Do("m1", "stack deploy --resolve-image never")
				f.Says("GREETING=hello", "m1", "service inspect app_web")

				colleague.Do("stack set app " + name + "=" + value)
				f.Refused(1, name+" was set by "+colleague.Socket, "m1", "stack deploy --resolve-image never")
				f.OutputIs("app_web", "m1", "service ls --format {{.Name}}")
			})
		})
	}
}

func TestAStoredVariableOutlivesItsStack(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		file := f.File(`services:
  web:
    image: busybox
    command: sh -c 'echo mode=$$MODE; sleep 1d'
    environment: {MODE: "${MODE:-unset}"}
`)
		f.Do("m1", "stack set shop MODE=production")
		f.Do("m1", "stack deploy -c", file, "shop")
		f.Do("m1", "stack rm --detach=false shop")
		f.Do("m1", "stack deploy -c", file, "shop")
		f.Running("m1", "shop_web", 1)
		f.Prints("m1", "service logs shop_web", "mode=production")
	})
}

func TestTheLastLineOfAChangedValueCountsTheWholeStack(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "stack set shop MODE=first")
		f.Do("m1", "stack deploy shop -c", f.File(`services:
  web: {image: busybox, init: true, command: sleep 1d, environment: {MODE: "${MODE}"}}
  db: {image: busybox, init: true, command: sleep 1d}
`))

		f.Says("Stack shop serves: 2 services, 2 tasks", "m1", "stack set shop MODE=second --apply")
	})
}
