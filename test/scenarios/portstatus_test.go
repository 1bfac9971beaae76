package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestStatusNamesAPortUntilItOpens(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const title = "A published port of service app_web accepts no connections"

		f.Do("m1", deployOf(f, "app", "v1", "webserver -address 127.0.0.1", "ports: ['8080:80']"))
		f.Says(title, "m1", "status")
		f.Says("8080 accepts no connections: at port 80 the program listens only on 127.0.0.1", "m1", "status")

		f.Do("m1", deployOf(f, "app", "v2", "webserver", "ports: ['8080:80']"))
		time.Sleep(time.Minute)
		if out := f.Do("m1", "status"); strings.Contains(out, title) {
			t.Error(out)
		}
	})
}
