package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestAPlanNamesANodeThatHasNotSearchedItsContainers(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		const warning = "node w1 has not said whether"
		s.Do("m1", s.deploy(release{version: 1}))
		dryRun := s.deploy(release{version: 2}) + " --dry-run"
		if got := s.Try("m1", dryRun); strings.Contains(got.Out+got.Err, warning) {
			s.t.Errorf("a node that answers is named:\n%s%s", got.Out, got.Err)
		}

		s.Skep("machine", "kill", "w1")

		got := s.Try("m1", dryRun)
		contains(s.t, got.Out+got.Err, warning)
	})
}

func TestANewLeaderTakesNoSiteForUnvisited(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		site := func(host string) string {
			return "stack deploy --resolve-image never shop -c " + f.File(`services: {web: {image: site, deploy: {
  labels: {skep.http.host: `+host+`, skep.http.port: "80"}}}}`)
		}
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", site("old.test"))
		time.Sleep(10 * time.Minute)
		f.Do("m1", site("new.test")+" --strict --dry-run")

		f.Skep("machine", "stop", "m1")
		f.Skep("machine", "start", "m1")
		time.Sleep(time.Minute)

		f.Refused(1, "it may have visitors", "m1", site("new.test")+" --strict")
	})
}
