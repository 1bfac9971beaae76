package deploys

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestAFailedDeployRecordsAnOutageOfARegistry(t *testing.T) {
	for reason, want := range map[string]bool{"No such image: app: 503 Service Unavailable": true, "non-zero exit (1)": false} {
		simulate(t, reason, func(w *world) {
			blocked := cluster.DeployReport{Step: cluster.DeployBlocked, Reason: reason}
			w.must(w.stacks.Report(w.t.Context(), w.begin(web("web:1")), blocked, w.rights, cluster.Submitter{Rights: w.rights}))
			time.Sleep(5 * time.Second)
			if d := w.expect(1, cluster.OutcomeFailed, reason).History[0]; d.RegistryOutage != want {
				w.t.Errorf("RegistryOutage is %t", d.RegistryOutage)
			}
		})
	}
}
