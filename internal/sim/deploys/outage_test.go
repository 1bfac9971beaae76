package deploys

import (
	"net/http"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestOnlyAFailedPullCountsAsAnOutageOfARegistry(t *testing.T) {
	for name, c := range map[string]struct {
		state cluster.State
		err   string
		want  cluster.FailureCode
	}{
		"outage":               {cluster.StateRejected, "No such image: app: 503 Service Unavailable", cluster.FailedUnreachable},
		"crash":                {cluster.StateFailed, "non-zero exit (1)", cluster.FailedStart},
		"words of the program": {cluster.StateFailed, "fetcher: No such image: app: 503 Service Unavailable", cluster.FailedStart},
	} {
		simulate(t, name, func(w *world) {
			w.failure.Store(&cluster.Status{State: c.state, Err: c.err})
			w.deploy(web("broken"))

			if got := w.expect(1, cluster.Failed, c.err).Failure.Code; got != c.want {
				w.t.Errorf("the code is %s, want %s", got, c.want)
			}
		})
	}
}

func TestADeployWithoutChangesAsksTheSite(t *testing.T) {
	for status, revisions := range map[uint64]int{http.StatusOK: 1, http.StatusInternalServerError: 2} {
		simulate(t, http.StatusText(int(status)), func(w *world) {
			w.deploy(web("web:2"))
			w.status.Store(status)

			w.deploy(web("web:2"))

			if r := w.history().Newest(); r.Number != revisions || r.Phase.Serves() && r.SiteDown != (revisions == 2) {
				w.t.Errorf("the newest revision is %+v", r)
			}
		})
	}
}
