package gateways

import (
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/statustext"
)

func TestAGatewayThatWasLostWithItsHostHasNotFailed(t *testing.T) {
	for reason, want := range map[string]skepapi.GatewayState{
		statustext.HostWentDown:   skepapi.GatewayStarting,
		"task: non-zero exit (1)": skepapi.GatewayFailed,
	} {
		s := newPublicSwarm(t, 1)
		node := s.View().Nodes()[0]
		task := s.View().TasksOn(node.ID)[0]
		s.apply(store.SetStatus(task.ID, cluster.Status{State: cluster.StateFailed, Err: reason}))

		if got := gatewayOn(s.View(), s.View().Gateway(), node).State; got != want {
			t.Errorf("after %q the gateway is %s, want %s", reason, got, want)
		}
	}
}
