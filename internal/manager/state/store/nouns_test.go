package store_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// volume is a noun that the store does not have by default. volumes is all that is needed to
// store, log, describe and watch it.
type volume struct {
	ID string
	cluster.Meta
	Name string
}

var volumes = &store.Noun[volume]{
	Kind: 15, Name: "volume", Taken: "volume %s already exists",
	Head: func(v *volume) store.Head { return store.Head{ID: v.ID, Name: v.Name, Meta: &v.Meta} },
}

func TestNewNounNeedsOnlyARow(t *testing.T) {
	s := store.New(volumes)
	var told []string
	defer s.Follow(store.Follower{Whole: func(_, _ store.View) {}, Steps: func(steps []store.Step) {
		for _, s := range steps {
			told = append(told, s.Is.Noun+" "+s.Is.Name)
		}
	}})()
	woken, stop := s.Watch(volumes.Kind)
	defer stop()
	write := func(c store.Change) error {
		b, err := s.Encode(store.Entry{At: time.Unix(1, 0), Changes: []store.Change{c}})
		if err != nil {
			t.Fatal(err)
		}
		e, err := s.Decode(b)
		if err != nil {
			t.Fatal(err)
		}
		return s.Apply(s.View().Index()+1, e)
	}
	if err := write(volumes.Create(&volume{ID: "v1", Name: "data"})); err != nil {
		t.Fatal(err)
	}
	if err := write(volumes.Create(&volume{ID: "v2", Name: "data"})); err == nil || err.Error() != "volume data already exists" {
		t.Errorf("a second one of the name: %v", err)
	}
	renamed := *volumes.Get(s.View(), "v1")
	renamed.Name = "old"
	if err := write(volumes.Update(&renamed)); err != nil {
		t.Fatal(err)
	}
	if len(woken) != 1 || len(told) != 2 || told[1] != "volume old" {
		t.Errorf("%d wake-ups and events %q, want 1 wake-up and 2 events", len(woken), told)
	}
	var snapshot bytes.Buffer
	if err := s.Snapshot(&snapshot); err != nil {
		t.Fatal(err)
	}
	again := store.New(volumes)
	if err := again.Restore(&snapshot); err != nil {
		t.Fatal(err)
	}
	if v := volumes.Named(again.View(), "old"); v == nil || v.ID != "v1" || v.Version != 3 || len(volumes.List(again.View())) != 1 {
		t.Errorf("from a snapshot: %+v", v)
	}
}
