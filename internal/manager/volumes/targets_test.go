package volumes

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

var bucket = skepapi.TargetRequest{
	Name: "s3", Passphrase: "a long passphrase",
	TargetAccess: cluster.TargetAccess{URL: "s3:https://s3.test/bucket", AccessKey: "key", SecretKey: "secret", Region: "north"},
}

// put stores a request for a target whose repository with the state has a snapshot for each list of tags.
func put(t *testing.T, s *volumetest.Swarm, r skepapi.TargetRequest, tags ...string) *cluster.BackupTarget {
	t.Helper()
	var snapshots []restic.Snapshot
	for _, list := range tags {
		snapshots = append(snapshots, restic.Snapshot{Tags: strings.Fields(list)})
	}
	target, err := requestedTarget(s.View(), r)
	if err != nil {
		t.Fatal(err)
	}
	changes, err := storeTarget(s.View(), *target, s.View().Target(r.Name), r.TakeOver, snapshots)
	if err != nil {
		t.Fatal(err)
	}
	s.Write(changes...)
	return s.View().Target(r.Name)
}

func TestATargetKeepsTheOptionsThatAreNotRepeated(t *testing.T) {
	s, first := volumetest.New(t), bucket
	first.ReadOnly, first.Schedule, first.Check, first.MinKeep = new(true), "@daily", never, "none"
	put(t, s, first)
	got := put(t, s, skepapi.TargetRequest{Name: "s3", TargetAccess: cluster.TargetAccess{SecretKey: "new"}})
	want := bucket.TargetAccess
	if want.SecretKey = "new"; got.TargetAccess != want || !got.ReadOnly || got.Schedule != "@daily" || got.Check != "" || len(got.Floor()) > 0 {
		t.Errorf("after a new secret key: %+v", got)
	}
	got = put(t, s, skepapi.TargetRequest{Name: "s3", ReadOnly: new(false), TargetAccess: cluster.TargetAccess{Region: skepapi.NoValue}})
	if got.ReadOnly || got.Region != "" {
		t.Errorf("after options were dropped: %+v", got)
	}
	elsewhere := skepapi.TargetRequest{Name: "s3", TargetAccess: cluster.TargetAccess{URL: "s3:https://other.test/bucket"}}
	if _, err := requestedTarget(s.View(), elsewhere); err == nil {
		t.Error("the credentials go to another server")
	}
}

func TestOnlyATakeOverWritesToTheTargetOfAnotherSwarm(t *testing.T) {
	for name, c := range map[string]struct {
		tags           []string
		drill, foreign bool
	}{
		"empty":                       {},
		"added again":                 {tags: []string{"kind=swarm swarm=former", "kind=owner serial=2 token=mine"}},
		"added again after skep 1.1":  {tags: []string{"kind=swarm swarm=swarm"}},
		"of a restored copy":          {tags: []string{"kind=swarm swarm=swarm", "kind=owner serial=2 token=other"}, foreign: true},
		"of a swarm with skep 1.1":    {tags: []string{"kind=swarm swarm=other"}, foreign: true},
		"of the original, in a drill": {tags: []string{"kind=swarm swarm=swarm"}, drill: true, foreign: true},
	} {
		s := volumetest.New(t)
		own := *s.View().Cluster()
		own.BackupToken, own.Drill = "mine", c.drill
		s.Write(store.PutCluster(&own))
		for range 2 {
			if got := put(t, s, bucket, c.tags...); got.ReadOnly != c.foreign || got.Displaced != c.foreign {
				t.Errorf("%s: %+v", name, got)
			}
		}
		got := put(t, s, skepapi.TargetRequest{Name: "s3", TakeOver: true}, c.tags...)
		if got.ReadOnly || got.TakenOver.IsZero() == c.foreign || s.View().Cluster().Drill {
			t.Errorf("%s, after a take-over: %+v", name, got)
		}
	}
}
