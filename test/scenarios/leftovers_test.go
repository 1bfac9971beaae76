package scenarios

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestTheJobOfUndoneValuesIsNoChangeByHand(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "stack set app CODE=0")
		f.Do("m1", "stack deploy --resolve-image never app -c "+f.File(`services:
  migrate: {image: busybox, environment: {CODE: $CODE}, command: [sh, -c, 'true']}
  web:
    image: busybox
    environment: {CODE: $CODE}
    command: [sh, -c, '[ $$CODE = 0 ] && sleep 1000d']
    restart: always
    depends_on: {migrate: {condition: service_completed_successfully}}
`))
		f.Refused(2, "the former values of CODE still run", "m1", "stack set app CODE=1 --apply")

		f.Do("m1", "stack diff --last-deploy --exit-code app")
		f.Do("m1", "stack restart app")
		f.Do("m1", "stack diff --last-deploy --exit-code app")
	})
}

func TestTheJobOfAFailedHookFitsANewSeal(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		deploy := func(tag, more string) string {
			return "stack deploy --resolve-image never app -c " + f.File("services: {web: {image: busybox:"+tag+", command: [sleep, 1000d]"+more+"}}")
		}
		f.Do("m1", deploy("v1", ""))
		f.Refused(2, "rolled back", "m1", deploy("v2", `, deploy: {labels: {skep.hook.pre-update: "false"}}`))
		f.Do("m1", deploy("v3", ""))

		f.Do("m1", "stack seal app")
	})
}
