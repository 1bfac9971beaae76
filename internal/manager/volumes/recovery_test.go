package volumes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func TestARestoreToAnEarlierTimePausesDeploysFromGit(t *testing.T) {
	for until, want := range map[time.Time]bool{{}: false, time.Unix(1, 0): true} {
		l := newLeader(t)
		l.Write(store.Stacks.Create(&cluster.Stack{Name: "plain"}), store.Stacks.Create(&cluster.Stack{Name: "shop", Follow: &cluster.StackFollow{}}))
		l.AddRevision(cluster.Revision{Stack: "shop", Build: &cluster.Build{}}, cluster.Queued)
		l.Write(new(LostSwarm).succeed(l.View(), &cluster.Recovery{Until: until}, nil)...)
		plan, err := l.api.Recovery(t.Context())
		s, warned := store.Stacks.Get(l.View(), "shop"), strings.Contains(fmt.Sprint(plan.Warnings), "stack resume shop")
		commit := store.History(l.View(), "shop").Newest()
		if err != nil || s.Follow.Paused != want || commit.Phase.Ended() != want || warned != want {
			t.Errorf("until %v: paused %t, run %s, %q, %v", until, s.Follow.Paused, commit.Phase, plan.Warnings, err)
		}
	}
}
