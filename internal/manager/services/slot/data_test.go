package slot_test

import (
	"testing"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
)

func TestABackupBelongsToTheServiceWithMostOfItsVolumes(t *testing.T) {
	s := volumetest.New(t, "a")
	s.AddService("db", 1, []string{"rows", "uploads"}, "skep.backup=@daily")
	s.AddService("web", 1, []string{"thumbs", "uploads"}, "skep.backup=@daily")
	b := &cluster.Backup{Kind: cluster.BackupVolumes, Service: "former"}
	for _, name := range []string{"thumbs", "uploads"} {
		s.Write(store.PutVolume(volumetest.Volume(name, "a", "a")))
		b.Volumes = append(b.Volumes, cluster.TransferVolume{Name: name, ID: s.View().LocalVolume(name).IDOn("a")})
	}
	if got := slot.NewOwners(s.View()).Of(b); got == nil || got.Spec.Name != "web" {
		t.Errorf("it belongs to %+v", got)
	}
}

func TestTheTieToADirectoryPassesOn(t *testing.T) {
	for name, c := range map[string]struct {
		service, anchor, source string
		passes                  bool
	}{
		"another path in the container": {"app", "app", "/srv", true},
		"a renamed stack":               {"former", "app data:/data", "/srv", true},
		"another image":                 {"former", "other", "/srv", false},
		"another directory":             {"app", "app", "/other", false},
	} {
		s, tie := volumetest.New(t, "a"), volumetest.Volume("tie", "a", "a")
		s.AddService("app", 1, nil, "skep.keep-data=true")
		spec := s.View().Service("app").Spec.TaskTemplate.ContainerSpec
		spec.Image, spec.Mounts = "app", []mount.Mount{{Type: mount.TypeBind, Source: c.source, Target: "/new"}}
		tie.Anchor, tie.Replica = c.anchor, &cluster.ReplicaMount{Service: c.service, Slot: 1, Target: "/old", Directory: "/srv"}
		s.Write(store.PutVolume(tie))
		s.Start("app", 1, "", cluster.StatePending)
		task := s.View().TasksOf("app")[0]
		for _, o := range slot.Inherited(s.View(), task) {
			s.Write(store.PutVolume(o))
		}
		if uses := slot.Uses(s.View(), task); (len(uses) == 1) != c.passes || len(slot.Inherited(s.View(), task)) > 0 {
			t.Errorf("%s: the task has %+v", name, uses)
		}
	}
}
