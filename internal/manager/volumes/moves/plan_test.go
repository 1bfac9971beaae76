package moves

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const keepData, looseData = labels.KeepData + "=true", labels.KeepData + "=false"

// settle applies the plan until it yields nothing. A pass writes a volume once, and moves begin after that.
func settle(s *volumetest.Swarm) time.Time {
	return s.Settle(4, func() (reconcile.Todo, time.Time) { return Plan(time.Now(), s.View(), s.View().Services(), s.NewID) })
}

// report stores the volumes of a node, each NAME:ID.
func report(s *volumetest.Swarm, node string, volumes ...string) {
	var list []nodeapi.ReportedVolume
	for _, text := range volumes {
		name, id, _ := strings.Cut(text, ":")
		list = append(list, nodeapi.ReportedVolume{Name: name, ID: id})
	}
	s.Settle(1, func() (reconcile.Todo, time.Time) {
		return Record(s.View(), s.View().Node(node), nodeapi.VolumeReport{Volumes: list}), time.Time{}
	})
}

func TestTheHomeOfAVolumeFollowsItsData(t *testing.T) {
	s := volumetest.New(t, "a", "b", "again")
	want := func(step, home, left string, copies int) {
		t.Helper()
		settle(s)
		if o := s.View().EditVolume("data"); o.Home != home || o.Left != left || len(o.Copies) != copies {
			t.Fatalf("%s: %+v, want home %q, left %q and %d copies", step, o, home, left, copies)
		}
	}
	s.AddService("db", 1, []string{"data"}, looseData)
	s.Start("db", 1, "a", cluster.StateRunning)
	report(s, "a", "data:1", "data:twice", "../name:1")
	want("first start", "a", "", 1)
	s.Start("db", 1, "b", cluster.StateRunning)
	report(s, "b", "data:2")
	want("start without the data", "b", "a", 2)
	s.Start("db", 1, "", cluster.StatePending)
	report(s, "b")
	want("the empty volume is deleted", "a", "", 1)
	s.Write(store.Nodes.Delete(s.View().Node("a")))
	want("the node is removed", "a", "", 1)
	report(s, "b", "data:3")
	want("another volume has the name", "a", "", 2)
	report(s, "again", "data:1")
	want("the host joins again", "again", "", 2)
	report(s, "again")
	report(s, "b")
	if settle(s); len(store.LocalVolumes.List(s.View())) > 0 {
		t.Error("a record stays without a volume")
	}
}

func TestADrainMovesTheVolumesThatBelongTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := volumetest.New(t, "a", "b")
		want := func(step, transfers string) {
			t.Helper()
			settle(s)
			got := ""
			for _, x := range store.Transfers.List(s.View()) {
				got += fmt.Sprint(x.Phase, x.Names(), x.Services)
			}
			if got != transfers {
				t.Fatalf("%s: transfers %q, want %q", step, got, transfers)
			}
		}
		s.AddDatabase("cache", "a", looseData)
		s.AddDatabase("db", "a")
		s.AddService("shipper", 1, []string{"dbdata", "log"}, keepData)
		s.Start("shipper", 1, "a", cluster.StateRunning)
		s.Write(store.PutVolume(volumetest.Volume("log", "a", "a")))
		want("active", "")
		s.SetNode("a", swarm.NodeStateReady, swarm.NodeAvailabilityDrain)
		s.ObserveNode("a", cluster.NodeStatus{State: swarm.NodeStateUnknown})
		want("drained, but not connected to a new leader", "")
		s.ObserveNode("a", cluster.NodeStatus{})
		want("drained", "requested[dbdata log] [db shipper]")
		s.Write(store.Transfers.Update(store.Transfers.List(s.View())[0].Fail("no suitable node", time.Now())))
		want("failed", "failed[dbdata log] [db shipper]")
		time.Sleep(time.Until(settle(s)))
		want("tried again", "requested[dbdata log] [db shipper]")
		s.Write(store.Transfers.Update(store.Transfers.List(s.View())[0].In(cluster.TransferCopying, time.Now())))
		s.SetNode("a", swarm.NodeStateReady, swarm.NodeAvailabilityActive)
		want("active again", "failed[dbdata log] [db shipper]")
	})
}

func TestADirectoryThatIsNoLongerMountedDoesNotHoldAVolume(t *testing.T) {
	s := volumetest.New(t, "a", "b")
	s.AddDatabase("db", "a", keepData)

	for _, service := range []string{"db", "removed"} {
		marker := volumetest.Volume(service+".1-exports", "a", "a")
		marker.Replica = &cluster.ReplicaMount{Service: service, Slot: 1, Target: "/exports", Directory: "/srv/exports"}
		marker.Anchor = "db dbdata:/data"
		s.Write(store.PutVolume(marker))
	}

	// A removed service may return with its directory.
	move := Together(s.View(), s.View().Services(), "a", []string{"dbdata"})
	if got, want := fmt.Sprint(move.Names()), "[dbdata removed.1-exports]"; got != want {
		t.Errorf("the move has %s, want %s", got, want)
	}
}

func TestPlanningAgainYieldsNothing(t *testing.T) {
	for seed := range uint64(300) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, nodes, volumes := rand.New(rand.NewPCG(seed, 0)), []string{"a", "b", "c"}, []string{"one", "two"}
			s := volumetest.New(t, nodes...)
			for i := range 3 {
				s.AddService(fmt.Sprint("s", i), 1+r.Uint64N(2), volumes[r.IntN(2):], []string{keepData}[r.IntN(2):]...)
			}
			for range 20 {
				switch node := nodes[r.IntN(3)]; r.IntN(5) {
				case 0:
					s.SetNode(node, []swarm.NodeState{"ready", "down"}[r.IntN(2)], []swarm.NodeAvailability{"active", "drain"}[r.IntN(2)])
				case 1:
					report(s, node, volumes[r.IntN(3):]...)
				case 2:
					if changes, free := s.View().HoldVolumes(volumes, &cluster.Hold{By: "ended"}); free {
						s.Write(changes...)
					}
				default:
					s.Start(fmt.Sprint("s", r.IntN(3)), 1, node, cluster.StateRunning)
				}
				if settle(s); s.View().EditVolume("one").Hold != nil {
					t.Fatal("a hold stays after its work has ended")
				}
			}
		})
	}
}

func TestTheSourceOfAMoveStaysIfItsServiceHasNeverServed(t *testing.T) {
	s := volumetest.New(t, "a", "b")
	s.Write(store.PutVolume(volumetest.Volume("data", "b", "a", "b")), store.Transfers.Create(&cluster.Transfer{
		ID: "x", Source: cluster.FromNode, From: "a", To: "b", Phase: cluster.TransferStarting, Since: time.Now(),
		Services: []string{"removed"}, Volumes: []cluster.TransferVolume{{Name: "data"}},
	}))
	settle(s)
	if got := store.Transfers.Get(s.View(), "x").Chores; len(got) != 1 || got[0].Op != cluster.ChoreSetAside {
		t.Errorf("chores %+v, want one that sets the source aside", got)
	}
}

func TestANodeThatReportsNoVolumesKeepsItsTask(t *testing.T) {
	s := volumetest.New(t, "a", "b")
	s.AddService("db", 1, []string{"data"}, keepData)
	s.Start("db", 1, "a", cluster.StateRunning)
	if settle(s); s.View().EditVolume("data").Home != "a" {
		t.Errorf("the volume is %+v, want it at home on a", s.View().LocalVolume("data"))
	}
}
