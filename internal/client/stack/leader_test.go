package stack

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/errs"
)

// outage is a manager that has no leader until a time. The only task of its service starts then.
type outage struct {
	client.APIClient
	until time.Time
}

func (o outage) ServiceList(context.Context, client.ServiceListOptions) (client.ServiceListResult, error) {
	mode := swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: new(uint64(1))}}
	return client.ServiceListResult{Items: []swarm.Service{{Spec: swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "web"}, Mode: mode}}}}, nil
}

func (o outage) TaskList(context.Context, client.TaskListOptions) (r client.TaskListResult, _ error) {
	if time.Now().After(o.until) {
		r.Items = append(r.Items, task(1, 1, swarm.TaskStateRunning, swarm.TaskStateRunning, ""))
	}
	return r, nil
}

func (o outage) NodeList(context.Context, client.NodeListOptions) (client.NodeListResult, error) {
	return client.NodeListResult{Items: []swarm.Node{{ManagerStatus: &swarm.ManagerStatus{Leader: time.Now().After(o.until)}}}}, nil
}

func TestADeployOutlastsOnlyAShortTimeWithoutALeader(t *testing.T) {
	for lasts, fails := range map[time.Duration]bool{deploy.MaxOutage / 2: false, time.Hour: true} {
		synctest.Test(t, func(t *testing.T) {
			w := deploy.NewWatcher(outage{until: time.Now().Add(lasts)}, "", &deploy.State{})
			err := w.AwaitServing(t.Context(), []string{"web"}, true, func(*deploy.Watcher, []string) {})
			if (err != nil) != fails || fails && !(deploy.Failed(err) && strings.Contains(err.Error(), "the swarm has no leader")) {
				t.Errorf("an outage of %v: %v", lasts, err)
			}
		})
	}
}

func (outage) SwarmInspect(context.Context, client.SwarmInspectOptions) (client.SwarmInspectResult, error) {
	return client.SwarmInspectResult{}, errs.Unavailablef("the manager is starting")
}

func TestAManagerThatStartsIsNotTakenForAWorker(t *testing.T) {
	for node, waits := range map[string]bool{"manager": true, "worker": false} {
		info := swarm.Info{NodeID: node, LocalNodeState: swarm.LocalNodeStateActive, RemoteManagers: []swarm.Peer{{NodeID: "manager"}}}
		if _, err := clusterID(t.Context(), outage{}, info); err == nil || deploy.Temporary(err) != waits {
			t.Errorf("%s: %v", node, err)
		}
	}
}
