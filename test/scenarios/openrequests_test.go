package scenarios

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// slowPOSTs starts two POSTs of a given duration at a machine, and returns when they have reached their tasks.
func slowPOSTs(f *fleet.Fleet, machine, duration string) (wait func() visitors.Answers) {
	buyer := visitors.Visitor{URL: shopURL + "slow?d=" + duration, Method: http.MethodPost, Every: time.Hour, Patience: time.Hour}
	traffic := buyer.Start(f, machine, machine)
	time.Sleep(time.Second)
	return traffic.Stop
}

// startShop creates the service "web" with more flags. Its tasks end at once when they get their stop signal.
func startShop(f *fleet.Fleet, flags string) {
	f.Do("m1", "gateway enable --no-acme")
	f.Do("m1", "service create --name web --update-order start-first --rollback-order start-first "+flags+shopSite+"site:v1")
	visitors.Await(f, "m1", shopURL, http.StatusOK)
}

func TestOpenRequestsOutlastAChangeThatDoesNotWaitForThem(t *testing.T) {
	const update = "service update --image site:v2 web"
	for name, commands := range map[string][]string{
		"update":              {update},
		"update and rollback": {update, "service rollback web"},
		"scale down and up":   {"service scale web=1", "service scale web=2"},
		"drain":               {"node update --availability drain w1"},
		"two gateway updates": {"gateway update", "gateway update"},
	} {
		t.Run(name, func(t *testing.T) {
			inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
				startShop(f, "--replicas 2")
				wait := slowPOSTs(f, "m1", "2m")

				began := time.Now()
				for _, command := range commands {
					f.Do("m1", command)
				}
				if took := time.Since(began); took > 45*time.Second {
					t.Errorf("the commands took %v", took)
				}

				wait().WantNoFailure(t, "requests of two minutes")
				time.Sleep(5 * time.Second)
				if stopping := f.Do("m1", "service ps web skep-gateway --filter desired-state=shutdown"); strings.Contains(stopping, "Running") {
					t.Errorf("old tasks stay without requests:\n%s", stopping)
				}
			})
		})
	}
}

func TestOpenRequestsOutlastTheRestartOfADaemonDuringAnUpdate(t *testing.T) {
	for _, restarted := range []string{"m1", "w1"} { // the leader, and the node of the gateway
		t.Run(restarted, func(t *testing.T) {
			inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
				startShop(f, "")
				visitors.Await(f, "w1", shopURL, http.StatusOK)
				wait := slowPOSTs(f, "w1", "1m")

				f.Do("m1", "service update --image site:v2 web")
				time.Sleep(15 * time.Second)
				f.Simulation().RestartDaemon(restarted)

				wait().WantNoFailure(t, "requests of a minute")
			})
		})
	}
}

func TestOpenRequestsAreCutAndCountedWhenTheirTimeIsUp(t *testing.T) {
	for name, c := range map[string]struct {
		command string
		after   time.Duration
	}{
		"a successor waits": {"service update --update-order stop-first --image site:v2 web", 10 * time.Second},
		"a task":            {"service update --image site:v2 web", 5 * time.Minute},
		"a gateway":         {"gateway update", 5 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
				startShop(f, "")
				wait := slowPOSTs(f, "m1", "10m")

				f.Do("m1", c.command)
				answers := wait()
				if took := answers.Slowest(); len(answers.Failures()) != 2 || took < c.after || took > c.after+10*time.Second {
					t.Errorf("want both requests cut after %v: %v", c.after, answers)
				}

				time.Sleep(15 * time.Second) // gateways report every ten seconds
				contains(t, f.Try("m1", "gateway status").Out, "Service web: 2 requests cut in the last hour")
			})
		})
	}
}

func TestOpenRequestsEndWhenTheirNodeIsDown(t *testing.T) {
	inSwarm(t, "m1 w1 w2", func(t *testing.T, f *fleet.Fleet) {
		startShop(f, "--replicas 2 --constraint node.role==worker")
		reader := visitors.Visitor{URL: shopURL}.Start(f, "m1")
		buyer := visitors.Visitor{URL: shopURL, Method: http.MethodPost, Every: 70 * time.Millisecond}.Start(f, "m1")
		time.Sleep(2 * time.Second)

		cut := time.Now()
		f.Skep("machine", "kill", "w1")
		for !strings.Contains(f.Do("m1", "node ls"), "Down") && time.Since(cut) < time.Minute {
			time.Sleep(200 * time.Millisecond)
		}
		limit := time.Since(cut) + time.Second

		gets, posts := reader.Stop(), buyer.Stop()
		gets.WantNoFailure(t, "GETs")
		if gets.Slowest() > limit || posts.Slowest() > limit {
			t.Errorf("want no request to take more than %v:\nGETs: %v\nPOSTs: %v", limit, gets, posts)
		}
	})
}
