//go:build root

package availability

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestAvailabilityThroughADoor seals the running application, and then deploys it without the database's network.
func TestAvailabilityThroughADoor(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	cloud.Run(t, func(t *testing.T) {
		s := startSite(t)
		defer s.logFailure()
		password := strings.TrimSpace(s.read("secrets/app_password"))
		write := func() {
			for _, task := range s.Running("m1", "shop_web", 3) {
				s.Do(task.Node, "exec -e PGPASSWORD="+password+" "+s.Container(task)+" psql -c", "insert into entries values (1)")
			}
		}
		const seal = "stack seal shop --host-name *.a.test --image postgres-ha --image skep/whoami"
		write()
		s.Refused(1, "skep stack seal shop --service pg_proxy:5432", "m1", seal)
		s.do(seal + " --service pg_proxy:5432")
		write()
		s.write("shop.yaml", strings.NewReplacer(", pg_clients]", "]", "networks:\n  pg_clients: {external: true}\n", "").Replace(s.read("shop.yaml")))
		s.do("stack deploy --resolve-image never shop -c", filepath.Join(s.project, "shop.yaml"), "-c", "testdata/shop.yaml")
		write()
		hidesMembers(s)
		if got := s.sql("select count(*) from entries"); got != "9" {
			t.Errorf("%s rows, want 9", got)
		}
	})
}
