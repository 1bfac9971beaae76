package backup

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

func TestTheMarkWithTheHighestSerialCountsWhateverTheClocksSay(t *testing.T) {
	var snapshots []restic.Snapshot
	for _, tags := range []string{"kind=owner serial=10 token=b", "kind=owner serial=10 token=a", "kind=owner serial=9 token=z", "kind=swarm serial=11 token=y"} {
		snapshots = append(snapshots, restic.Snapshot{Tags: strings.Fields(tags)})
	}
	if got := OwnerIn(snapshots); got.Token != "b" {
		t.Errorf("the owner is %#v", got)
	}
}

func TestASwarmWritesUntilAnotherOutranksItsMark(t *testing.T) {
	s := volumetest.New(t, "a")
	s.Write(store.BackupTargets.Create(&cluster.BackupTarget{ID: "s3", Name: "s3"}))
	find := func(mark cluster.OwnerMark) *cluster.BackupTarget {
		if changes := settle(s.View(), "s3", mark, time.Now()); len(changes) > 0 {
			s.Write(changes...)
		}
		return s.View().Target("s3")
	}
	first := find(cluster.OwnerMark{}).Owner
	if first.Serial != 1 || first.Token == "" {
		t.Fatalf("a target without a mark has the claim %#v", first)
	}
	if find(first).ReadOnly || find(cluster.OwnerMark{}).Owner != first {
		t.Error("the claim must last, also if the mark is lost")
	}

	c := *s.View().Cluster()
	s.Write(append(Succeed(s.View(), &c, time.Now()), store.PutCluster(&c))...)
	restored := find(first)
	if restored.ReadOnly || restored.Owner.Token == first.Token || restored.TakenOver.IsZero() {
		t.Errorf("a restored swarm must take the target over with a token of its own: %+v", restored)
	}
	if got := find(cluster.OwnerMark{Serial: restored.Owner.Serial, Token: "other"}); !got.ReadOnly || !got.Displaced {
		t.Errorf("after a take-over by another swarm: %+v", got)
	}
}
