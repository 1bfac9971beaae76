package stack

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/client/taskwait"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestADeployOutlastsOnlyAShortTimeWithoutALeader(t *testing.T) {
	for lasts, want := range map[time.Duration]int{taskwait.MaxOutage / 2: 0, time.Hour: exitcode.NotWorking} {
		synctest.Test(t, func(t *testing.T) {
			until := time.Now().Add(lasts)
			text, err := outcomeOf(t, runFlags{}, func() skepapi.History {
				if time.Now().Before(until) {
					return skepapi.History{Revisions: cluster.History{{Number: 1, Phase: cluster.Starting}}, NoLeader: true}
				}
				return skepapi.History{Revisions: cluster.History{{Number: 1, Phase: cluster.Served}}}
			})

			if exitCodeOf(err) != want || err != nil && !strings.Contains(err.Error(), "the swarm has no leader") {
				t.Errorf("an outage of %v: %v\n%s", lasts, err, text)
			}
		})
	}
}

// startingManager is a manager that has not read its state yet.
type startingManager struct{ client.APIClient }

func (startingManager) SwarmInspect(context.Context, client.SwarmInspectOptions) (client.SwarmInspectResult, error) {
	return client.SwarmInspectResult{}, errs.Unavailablef("the manager is starting")
}

func TestAManagerThatStartsIsNotTakenForAWorker(t *testing.T) {
	for node, waits := range map[string]bool{"manager": true, "worker": false} {
		info := swarm.Info{NodeID: node, LocalNodeState: swarm.LocalNodeStateActive, RemoteManagers: []swarm.Peer{{NodeID: "manager"}}}
		if _, err := clusterID(t.Context(), startingManager{}, info); err == nil || taskwait.Temporary(err) != waits {
			t.Errorf("%s: %v", node, err)
		}
	}
}
