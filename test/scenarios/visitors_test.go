package scenarios

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// shopSite has the flags of a service that is served at shopURL.
const (
	shopSite = " --http-host shop.test --http-tls local "
	shopURL  = "https://shop.test/"
)

func TestVisitorsGetEachVersionInTurn(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Says("running on 2 of 2 nodes", "m1", "gateway enable --no-acme")
		f.Do("m1", "service create --name web --replicas 2"+shopSite+"site:v1")
		visitor := visitors.Visitor{URL: shopURL, Roots: visitors.LocalCA(f, "m1")}
		contains(t, visitor.Await(f, "w1", http.StatusOK).Text, "Service: web", "X-Forwarded-Proto: https")

		traffic := visitor.Start(f, "m1", "w1")
		f.Do("m1", "service update --image site:v2 --entrypoint", "sh -c 'sleep 5; webserver'", "web")
		answers := traffic.Stop()

		answers.WantNoFailure(t, "during the update")
		if !slices.Equal(answers.Versions(), []string{"v1", "v2"}) || answers.Slowest() > 0 {
			t.Errorf("want v1 and then v2, without a wait: %v", answers)
		}
	})
}

func TestVisitorsGetWhatAFaultyVersionDoes(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		for name, c := range map[string]struct {
			flags  string
			status int
			took   time.Duration
		}{
			"fails":     {"-status 500", http.StatusInternalServerError, 0},
			"slow":      {"-delay 3s", http.StatusOK, 3 * time.Second},
			"redirects": {"-redirect /cart", http.StatusFound, 0},
			"crashes":   {"-crash", http.StatusBadGateway, 0},
			"hangs":     {"-hang", 0, 10 * time.Second},
		} {
			f.Do("m1", "service create -d --http-tls off --name "+name+" --http-host "+name+".test site -path /cart "+c.flags)
			visitors.Await(f, "m1", "http://"+name+".test/", http.StatusOK)

			buyer := visitors.Visitor{URL: "http://" + name + ".test/cart", Method: http.MethodPost, Patience: 10 * time.Second}
			if a := buyer.Send(f, "m1"); a.Status != c.status || a.Took != c.took {
				t.Errorf("%s: want status %d after %v: %v", c.flags, c.status, c.took, a)
			}
		}
		f.Prints("m1", "service ps crashes", "non-zero exit (1)")
	})
}

func TestAStoppedContainerFinishesItsRequestsIfItHandlesSIGTERM(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		for name, c := range map[string]struct {
			flags, grace string
			status       int
		}{
			"graceful": {"-graceful", "10", http.StatusOK},
			"killed":   {"-graceful", "1", http.StatusBadGateway},
			"abrupt":   {"", "10", http.StatusBadGateway},
		} {
			f.Do("m1", "service create -d --http-tls off --name "+name+" --http-host "+name+".test site "+c.flags)
			visitors.Await(f, "m1", "http://"+name+".test/", http.StatusOK)
			container := f.Container(f.Running("m1", name, 1)[0])

			buyer := visitors.Visitor{URL: "http://" + name + ".test/slow?d=5s", Method: http.MethodPost, Every: time.Hour}
			traffic := buyer.Start(f, "m1")
			f.Do("m1", "stop --timeout "+c.grace+" "+container)
			if answers := traffic.Stop(); answers.Statuses()[c.status] != 1 {
				t.Errorf("%s: want status %d: %v", name, c.status, answers)
			}
		}
	})
}

func TestRequestsToANodeWithoutPowerWaitAndAreRepeated(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "service create --name web --mode global"+shopSite+"site")
		visitors.Await(f, "m1", shopURL, http.StatusOK)
		traffic := visitors.Start(f, shopURL, "m1")
		time.Sleep(2 * time.Second) // the gateway now keeps a connection to each task

		f.Skep("machine", "kill", "w1")
		time.Sleep(20 * time.Second)
		answers := traffic.Stop()

		answers.WantNoFailure(t, "after the power cut")
		if answers.Slowest() < time.Second {
			t.Errorf("no request has met a silent connection: %v", answers)
		}

		f.Skep("machine", "start", "w1")
		visitors.Await(f, "w1", shopURL, http.StatusOK)
	})
}
