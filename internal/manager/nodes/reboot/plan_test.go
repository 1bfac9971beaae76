package reboot

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// fixture has the managers a, b and the leader c. Its clock begins on a Saturday at midnight.
type fixture struct {
	*volumetest.Swarm
	t        *testing.T
	problems []skepapi.ProblemStatus
}

func run(t *testing.T, play func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{Swarm: volumetest.New(t, "a", "b", "c"), t: t}
		for _, n := range f.View().Nodes() {
			f.edit(n.ID, func(n *cluster.Node) { n.Boot.ID, n.Manager = "first", &cluster.Manager{} })
		}
		play(f)
	})
}

func (f *fixture) edit(id string, change func(*cluster.Node)) {
	n := *f.View().Node(id)
	change(&n)
	f.Write(store.Nodes.Update(&n))
}

func (f *fixture) queue(ids ...string) {
	for _, id := range ids {
		f.edit(id, func(n *cluster.Node) {
			n.Reboot = cluster.Reboot{Phase: cluster.RebootQueued, Since: time.Now(), BootID: n.Boot.ID}
		})
	}
}

// after plans when d has passed, and checks a node's phase and a part of its Waits or Err.
func (f *fixture) after(d time.Duration, id string, phase cluster.RebootPhase, text string) {
	f.t.Helper()
	<-time.After(d)
	f.Settle(4, func() (reconcile.Todo, time.Time) {
		return Plan(time.Now(), f.View(), "c", func() []skepapi.ProblemStatus { return f.problems })
	})
	if r := f.View().Node(id).Reboot; r.Phase != phase || !strings.Contains(r.Waits+r.Err, text) {
		f.t.Fatalf("%s has %+v, want %q with %q", id, r, phase, text)
	}
}

func (f *fixture) failDisk() {
	f.problems = []skepapi.ProblemStatus{{Severity: skepapi.SeverityError, Problem: cluster.Problem{NodeID: "b", Title: "The disk is full"}}}
}

func (f *fixture) weakenWeb() {
	f.AddService("web", 2, nil)
	f.Start("web", 1, "a", cluster.StateRunning)
	f.Start("web", 2, "c", cluster.StateStarting)
}

func TestWhatARebootWaitsFor(t *testing.T) {
	for _, c := range []struct {
		waits    string
		forcible bool
		arrange  func(*fixture)
	}{
		{"The disk is full", true, (*fixture).failDisk},
		{"replicas of web", true, (*fixture).weakenWeb},
		{"replicas of pg_two", true, func(f *fixture) {
			f.AddDatabase("pg_one", "a")
			f.AddDatabase("pg_two", "b")
			f.Start("pg_two", 1, "b", cluster.StateStarting)
		}},
		{"node b to connect", false, func(f *fixture) { f.ObserveNode("b", cluster.NodeStatus{State: swarm.NodeStateUnknown}) }},
		{"a backup", false, func(f *fixture) {
			f.Write(store.Backups.Create(&cluster.Backup{ID: "x", State: cluster.BackupRunning}))
		}},
		{"the move", false, func(f *fixture) {
			f.Write(store.Transfers.Create(&cluster.Transfer{ID: "x", Phase: cluster.TransferCopying}))
		}},
		{"the deploy of stack shop", false, func(f *fixture) {
			f.AddRevision(cluster.Revision{Stack: "shop", Order: &cluster.Order{}}, cluster.Starting)
		}},
		{"the monitoring of stack shop, which takes 2h0m0s and should end at 02:00:00 UTC", false, func(f *fixture) {
			f.AddService("shop_web", 0, nil, "skep.update.watch=2h")
			order := &cluster.Order{Watched: map[string]cluster.WatchedService{"shop_web": {}}}
			f.AddRevision(cluster.Revision{Stack: "shop", Order: order}, cluster.Monitoring)
		}},
		{"job report", false, func(f *fixture) {
			f.Write(store.Services.Create(&cluster.Service{ID: "report", Spec: &swarm.ServiceSpec{
				Annotations: swarm.Annotations{Name: "report"}, Mode: swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}},
			}}))
			f.Start("report", 1, "a", cluster.StateRunning)
		}},
	} {
		run(t, func(f *fixture) {
			c.arrange(f)
			f.queue("a")
			f.after(time.Minute, "a", cluster.RebootQueued, c.waits)
			if f.edit("a", func(n *cluster.Node) { n.Reboot.Force = true }); c.forcible {
				f.after(0, "a", cluster.RebootWithdrawing, "")
			} else {
				f.after(time.Hour, "a", cluster.RebootNone, "waited an hour for "+c.waits)
			}
		})
	}
}

func TestABlockedNodeIsSkipped(t *testing.T) {
	run(t, func(f *fixture) {
		f.weakenWeb()
		f.queue("a", "b")
		f.after(time.Minute, "b", cluster.RebootWithdrawing, "")
	})
	run(t, func(f *fixture) {
		f.weakenWeb()
		f.queue("a", "c")
		f.after(time.Minute, "c", cluster.RebootQueued, "")
		f.after(phaseTime, "c", cluster.RebootWithdrawing, "")
	})
}

func TestANodeLeavesDNSFirst(t *testing.T) {
	run(t, func(f *fixture) {
		f.queue("a")
		f.after(time.Minute, "a", cluster.RebootWithdrawing, "tasks to move")
		f.edit("a", func(n *cluster.Node) { n.DNS.Listed, n.Reboot.Evacuated = true, true })
		f.after(time.Minute, "a", cluster.RebootWithdrawing, "to be removed")
		f.edit("a", func(n *cluster.Node) { n.DNS = cluster.NodeDNS{CachedUntil: time.Now().Add(time.Minute)} })
		f.after(59*time.Second, "a", cluster.RebootWithdrawing, "to expire")
		f.after(time.Minute, "a", cluster.RebootOrdered, "")
		f.after(phaseTime, "a", cluster.RebootNone, "did not reboot")
	})
}

func TestTheLastNodeInDNSRebootsToo(t *testing.T) {
	run(t, func(f *fixture) {
		f.queue("a")
		f.after(time.Minute, "a", cluster.RebootWithdrawing, "")
		f.edit("a", func(n *cluster.Node) { n.DNS.Listed, n.Reboot.Evacuated = true, true })
		f.after(5*time.Minute, "a", cluster.RebootWithdrawing, "to be removed")
		f.edit("a", func(n *cluster.Node) { n.DNS.Last = true })
		f.after(0, "a", cluster.RebootOrdered, "")
	})
}

func TestANewProblemReturnsTheNodeToService(t *testing.T) {
	run(t, func(f *fixture) {
		f.queue("a")
		f.after(time.Minute, "a", cluster.RebootWithdrawing, "")
		f.failDisk()
		f.after(0, "a", cluster.RebootQueued, "")
	})
}

func TestTheWindowRebootsNodesThatNeedIt(t *testing.T) {
	run(t, func(f *fixture) {
		c := *f.View().Cluster()
		c.Spec = &swarm.Spec{Annotations: swarm.Annotations{Labels: map[string]string{labels.RebootWindow: "saturday 23:00-01:00"}}}
		f.Write(store.PutCluster(&c))
		for _, id := range []string{"b", "c"} {
			f.edit(id, func(n *cluster.Node) { n.Boot.Outdated = true })
		}
		f.after(0, "b", cluster.RebootNone, "") // this hour belongs to Friday's window
		f.after(24*time.Hour, "b", cluster.RebootQueued, "")
		f.after(time.Minute, "b", cluster.RebootWithdrawing, "")
		f.edit("b", func(n *cluster.Node) { n.Reboot.Evacuated = true })
		f.after(time.Minute, "b", cluster.RebootOrdered, "")
		f.edit("b", func(n *cluster.Node) { n.Boot.ID = "second" })
		f.after(0, "b", cluster.RebootStarting, "")
		f.after(time.Minute, "b", cluster.RebootNone, "") // although it still claims to need one
		f.after(4*time.Minute, "c", cluster.RebootQueued, "pause of 5m")
		f.after(0, "a", cluster.RebootNone, "")
		f.after(time.Hour, "c", cluster.RebootNone, "")

		c = *f.View().Cluster()
		c.UnlockKey = []byte("key")
		f.Write(store.PutCluster(&c))
		f.after(7*24*time.Hour-time.Hour, "c", cluster.RebootNone, "")
	})
}
