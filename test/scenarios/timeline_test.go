package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestTheNightIsRemembered cuts the power of one manager and then of all, each for too short a time for an alert.
func TestTheNightIsRemembered(t *testing.T) {
	inSwarm(t, "m1 m2 m3", func(t *testing.T, f *fleet.Fleet) {
		in, cafe := inbox.Start(f, "m1"), operator(f, "cafe")
		f.Do("m1", "alert receiver add --no-test all "+in.URL+"/all")
		f.Do("m1", deployShop(f, "sleep 1d"))
		cafe.Do(deployLocal + f.File("services: {a: {image: busybox, init: true, command: sleep 1d}}") + " cafe")
		for _, nodes := range [][]string{{"m3"}, {"m1", "m2", "m3"}} {
			f.Skep("machine", append([]string{"kill"}, nodes...)...)
			time.Sleep(45 * time.Second)
			f.Skep("machine", append([]string{"start"}, nodes...)...)
			time.Sleep(time.Minute)
		}
		time.Sleep(2 * time.Minute)
		in.Await("all", "firing rebooted m1, m2, m3")
		f.Skep("machine", "stop", "m2")
		f.Skep("machine", "start", "m2")
		time.Sleep(4 * time.Minute)
		if calls := in.Calls("all"); len(calls) != 1 {
			t.Errorf("want one message, got %v", calls)
		}
		contains(t, f.Do("m2", "status"), "came and went, and 4 unplanned reboots", "Nothing is wrong")
		contains(t, f.Do("m2", "timeline"), "revision 1: served (by root)", "Manager m3 is down", "became the leader",
			"45s         Node m3 went down without a shutdown", "Node m2 was shut down")
		for _, own := range []string{cafe.Do("timeline"), f.Do("m3", "timeline cafe")} {
			if contains(t, own, "stack cafe", "Node m1 went down"); strings.Contains(own, "shop") {
				t.Errorf("the timeline of cafe:\n%s", own)
			}
		}
		if other := cafe.Do("timeline shop"); strings.Contains(other, "shop") {
			t.Errorf("cafe sees:\n%s", other)
		}
		f.Do("m1", "service update -d --force --no-resolve-image shop_a")
		f.Prints("m1", "timeline shop", "Update of service shop_a")
		f.Says("Nothing has happened", "m1", "timeline --since 2d --until 1d")
		f.Refused(1, "until is before since", "m1", "timeline --since 1d --until 2d")
	})
}

func TestLogsEndAtUntil(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", deployShop(f, "sh -c 'echo early; sleep 600; echo late; sleep 1d'"))
		time.Sleep(12 * time.Minute)
		for _, line := range []string{"stack logs --until 5m shop", "service logs --until 5m shop_a", "service logs --until 5m --grep l shop_a"} {
			if got := f.Do("m1", line); !strings.Contains(got, "early") || strings.Contains(got, "late") {
				t.Errorf("%s: %s", line, got)
			}
		}
	})
}
