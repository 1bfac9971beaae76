package deploys

import (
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
