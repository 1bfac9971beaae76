package backup

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

func TestABackupWaitsBrieflyForARestartingDaemon(t *testing.T) {
	for _, c := range []struct {
		state swarm.NodeState
		away  time.Duration
		works bool
	}{
		{swarm.NodeStateReady, time.Second, true},
		{swarm.NodeStateReady, time.Minute, false},
		{swarm.NodeStateDown, time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			st, began := store.New(), time.Now()
			node := &cluster.Node{ID: "node", Spec: &swarm.NodeSpec{}, Status: cluster.NodeStatus{State: c.state}}
			if err := st.Apply(1, store.Entry{At: began, Changes: []store.Change{store.Nodes.Create(node)}}); err != nil {
				t.Fatal(err)
			}
			r := run{Loop: &Loop{Store: st}, b: cluster.Backup{NodeID: node.ID}}
			r.Nodes = func(ctx context.Context, _, _ string) (net.Conn, error) {
				if time.Since(began) < c.away {
					return nil, errs.Unavailablef("it has no session")
				}
				near, far := net.Pipe()
				go datacall.Serve(ctx, far, func(context.Context, datacall.Request, io.Reader, io.Writer) (datacall.Reply, error) {
					return datacall.Reply{}, nil
				})
				return near, nil
			}
			if _, err := r.call(t.Context(), datacall.Request{Op: datacall.Stage}); (err == nil) != c.works {
				t.Errorf("%+v: %v", c, err)
			}
		})
	}
}
