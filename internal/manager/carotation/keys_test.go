package carotation

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestRotate checks that there are three keys from the start, that each is replaced after its lifetime,
// and that nodes know a key before it is used for sending.
func TestRotate(t *testing.T) {
	s, index := store.New(), uint64(0)
	apply := func(c store.Change) {
		t.Helper()
		index++
		if err := s.Apply(index, store.Entry{At: time.Unix(int64(index), 0), Changes: []store.Change{c}}); err != nil {
			t.Fatal(err)
		}
	}
	made := byte(0)
	fresh := func() []byte { made++; return []byte{made} }
	ids := func() (ids []uint32) {
		for _, k := range s.View().Cluster().DataKeys {
			ids = append(ids, k.ID)
		}
		return ids
	}
	now := time.Unix(1e9, 0)
	apply(store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}}))
	if c, again := Rotate(now, s.View(), fresh); c != nil || !again.IsZero() {
		t.Fatal("a swarm without encrypted networks gets keys")
	}
	apply(store.Networks.Create(&cluster.Network{ID: "n", Spec: &swarm.NetworkSpec{Annotations: swarm.Annotations{Name: "n"},
		DriverConfiguration: &swarm.Driver{Name: "overlay", Options: map[string]string{"encrypted": ""}}}}))
	for i, step := range []struct {
		after time.Duration
		want  uint32 // the oldest; 0: nothing changes
	}{{0, 1}, {keyLife - 1, 0}, {1, 2}, {keyLife, 3}, {-48 * time.Hour, 4}, {time.Hour, 0}} {
		now = now.Add(step.after)
		c, again := Rotate(now, s.View(), fresh)
		if (c != nil) != (step.want != 0) || !again.After(now) || again.After(now.Add(keyLife)) {
			t.Fatalf("step %d: %v, again %v", i, c, again)
		}
		if c == nil {
			continue
		}
		apply(store.PutCluster(c))
		if got := ids(); len(got) != generations || got[0] != step.want || got[2] != step.want+2 {
			t.Errorf("step %d: keys %v", i, got)
		}
	}
	if int(made) != 6 {
		t.Errorf("%d keys were generated, want 6", made)
	}
}

// TestRotateAfterPause checks that after a time without encrypted networks, in which no key was replaced,
// the next network gets no key that a removed node may know.
func TestRotateAfterPause(t *testing.T) {
	const known = 7
	for name, c := range map[string]struct {
		created time.Duration // after the last key
		keeps   bool
	}{
		"network existed throughout":               {-time.Hour, true},
		"network created while the keys are valid": {keyLife, true},
		"created after a pause":                    {keyLife + time.Second, false},
	} {
		s, last := store.New(), time.Unix(1e9, 0)
		keys := []cluster.DataKey{{ID: 1, At: last.Add(-2 * keyLife), Key: []byte{known}}, {ID: 2, At: last.Add(-keyLife), Key: []byte{known}}, {ID: 3, At: last, Key: []byte{known}}}
		entries := []store.Entry{
			{At: last, Changes: []store.Change{store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, DataKeys: keys})}},
			{At: last.Add(c.created), Changes: []store.Change{store.Networks.Create(&cluster.Network{ID: "n", Spec: &swarm.NetworkSpec{
				Annotations: swarm.Annotations{Name: "n"}, DriverConfiguration: &swarm.Driver{Name: "overlay", Options: map[string]string{"encrypted": ""}}}})}},
		}
		for i, e := range entries {
			if err := s.Apply(uint64(i+1), e); err != nil {
				t.Fatal(err)
			}
		}
		next, _ := Rotate(last.Add(keyLife+time.Minute), s.View(), func() []byte { return []byte{0} })
		if next == nil || len(next.DataKeys) != generations {
			t.Fatalf("%s: %+v", name, next)
		}
		if keeps := next.DataKeys[0].Key[0] == known; keeps != c.keeps {
			t.Errorf("%s: old keys kept = %v, want the opposite", name, keeps)
		}
		if newest := next.DataKeys[generations-1]; newest.ID != 4 && newest.ID != 6 {
			t.Errorf("%s: the newest key has number %d", name, newest.ID)
		}
	}
}
