package backup

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
)

func hour(n int) time.Time { return time.Date(2026, 3, 1, n, 0, 0, 0, time.UTC) }

// stored returns a backup with the id SERVICE@HOUR. volumes are NAME or NAME:ID, and without any it is a dump.
func stored(service string, at int, volumes ...string) *cluster.Backup {
	id := fmt.Sprint(service, "@", at)
	b := &cluster.Backup{
		ID: id, Snapshot: id, Kind: cluster.BackupDump, State: cluster.BackupDone, Service: service, Slot: "1", Started: hour(at),
		Repository: cluster.RepositoryOf(service, nil),
	}
	for _, volume := range volumes {
		name, id, _ := strings.Cut(volume, ":")
		b.Kind, b.Volumes = cluster.BackupVolumes, append(b.Volumes, cluster.TransferVolume{Name: name, ID: id})
	}
	return b
}

func TestARecoveryChoosesBackupsByVolume(t *testing.T) {
	shrunk, foreign := stored("db", 3, "dbdata:a"), stored("db", 3, "dbdata:a")
	shrunk.Suspect, shrunk.Shrunk, foreign.Swarm = "it is empty", true, "staging"
	type backups = []*cluster.Backup
	for name, c := range map[string]struct {
		backups   backups
		until     time.Time
		confirmed []string
		want      string // the chosen backups with their volumes
		warnings  int
	}{
		"the newest":               {backups: backups{stored("db", 1, "dbdata:a"), stored("db", 2, "dbdata:a")}, want: "db@2 dbdata"},
		"up to a time":             {backups: backups{stored("db", 1, "dbdata:a"), stored("db", 2, "dbdata:a")}, until: hour(1), want: "db@1 dbdata"},
		"the confirmed one":        {backups: backups{stored("db", 1, "dbdata:a"), stored("db", 2, "dbdata:a")}, confirmed: []string{"db@1"}, want: "db@1 dbdata"},
		"renamed, by skep 1.1":     {backups: backups{stored("old", 1, "dbdata")}, want: "old@1 dbdata"},
		"a renamed volume":         {backups: backups{stored("old", 1, "olddata:a")}, want: "old@1 dbdata"},
		"without a service":        {backups: backups{stored("gone", 1, "kept:k")}, want: "gone@1 kept"},
		"parts of two":             {backups: backups{stored("db", 1, "dbdata:a", "kept:k"), stored("db", 2, "dbdata:a")}, want: "db@2 dbdata db@1 kept"},
		"not data that was dumped": {backups: backups{stored("db", 1, "dbdata:a"), stored("db", 2)}, want: "db@2"},
		"not data given up":        {backups: backups{stored("db", 1, "dbdata:former")}, warnings: 1},
		"newer than the state":     {backups: backups{stored("db", 11, "dbdata:later")}, want: "db@11 dbdata"},
		"not another swarm's":      {backups: backups{stored("db", 1, "dbdata:a"), foreign}, want: "db@1 dbdata"},
		"not a shrunken one":       {backups: backups{stored("db", 1, "dbdata:a"), shrunk}, want: "db@1 dbdata", warnings: 1},
		"only a shrunken one":      {backups: backups{shrunk}, want: "db@3 dbdata", warnings: 1},
	} {
		s, kept := volumetest.New(t, "a"), volumetest.Volume("kept", "a", "a")
		kept.ID, kept.Kept, kept.Copies[0].VolumeID = "k", true, "k"
		s.AddDatabase("db", "a")
		used := s.View().EditVolume("dbdata")
		used.ID = "a"
		s.Write(store.PutVolume(kept), store.PutVolume(used))
		for _, b := range c.backups {
			s.Write(store.Backups.Create(new(*b)))
		}
		r := cluster.Recovery{Until: c.until}
		Choose(s.View(), &r, hour(10), c.confirmed)
		var got []string
		for _, restore := range r.Restores {
			if got = append(got, restore.Backup); store.Backups.Get(s.View(), restore.Backup).Kind == cluster.BackupVolumes {
				got = append(got, (&cluster.Transfer{Volumes: restore.Volumes}).Names()...)
			}
		}
		if strings.Join(got, " ") != c.want || len(r.Warnings) != c.warnings {
			t.Errorf("%s: it restores %q with the warnings %q, want %q", name, got, r.Warnings, c.want)
		}
		for _, volume := range []string{"dbdata", "kept"} {
			if slices.Contains(got, volume) == slices.Contains(r.Lost, volume) {
				t.Errorf("%s: %s must be either in %q or in %q", name, volume, got, r.Lost)
			}
		}
	}
}

func TestARecoveryCarriesOutItsList(t *testing.T) {
	s := volumetest.New(t, "a", "b")
	for service, node := range map[string]string{"db": "a", "survivor": "b", "dumped": "a"} {
		s.AddDatabase(service, node, nightly)
	}
	s.Write(store.Backups.Create(stored("db", 1, "dbdata")), store.Backups.Create(stored("survivor", 1, "survivordata")),
		store.Backups.Create(stored("dumped", 1)))
	c := *s.View().Cluster()
	c.Recovery = &cluster.Recovery{}
	Choose(s.View(), c.Recovery, hour(2), nil)
	s.Write(store.PutCluster(&c), store.Nodes.Delete(s.View().Node("a")), store.Backups.Create(stored("db", 2, "dbdata")))

	s.Write(Restores(s.View(), time.Now(), s.NewID)...)
	v := s.View()
	if all := store.Transfers.List(v); len(all) != 1 || all[0].Backup != "db@1" || all[0].Prefer != "a" {
		t.Errorf("%d restores, want one of the listed backup of db", len(all))
	}
	if !v.LocalVolume("dbdata").Awaited || v.LocalVolume("survivordata").Awaited || v.LocalVolume("dumpeddata") != nil {
		t.Error("tasks must wait for the volumes that are restored, and for no others")
	}

	s.Write(store.BackupTargets.Create(&cluster.BackupTarget{ID: "s3", Name: "s3"}))
	schedulesDump := func() bool {
		todo, _ := Plan(time.Now().AddDate(0, 0, 2), s.View(), s.View().Services(), s.NewID)
		return slices.ContainsFunc(slices.Concat(todo...), func(c store.Change) bool {
			b, is := c.Object.(*cluster.Backup)
			return is && b.Service == "dumped" && !b.Over()
		})
	}
	if schedulesDump() {
		t.Error("the schedule backs up a service whose dump is not loaded")
	}
	confirmation, err := ConfirmDump(s.View(), v.Service("dumped"))
	if s.Write(confirmation...); err != nil || !schedulesDump() {
		t.Error("the schedule does not go on after the confirmation")
	}
}

func TestNewNodesTakeThePlacesOfThoseWithTheirNames(t *testing.T) {
	s := volumetest.New(t, "a", "b")
	s.AddService(cluster.RegistryService, 1, nil)
	editService(s, cluster.RegistryService, func(spec *swarm.ServiceSpec) {
		spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id==former"}}
	})
	c, n := *s.View().Cluster(), *s.View().Node("b")
	c.Recovery = &cluster.Recovery{Nodes: []cluster.FormerNode{{ID: "former", Hostname: "b", Labels: map[string]string{"db": "yes", "zone": "old"}}}}
	n.Spec = &swarm.NodeSpec{Annotations: swarm.Annotations{Labels: map[string]string{"zone": "new"}}}
	s.Write(store.PutCluster(&c), store.Nodes.Update(&n))

	s.Write(append(relabel(s.View()), moveRegistry(s.View())...)...)
	v := s.View()
	got := fmt.Sprint(v.Node("a").Spec.Labels, v.Node("b").Spec.Labels, cluster.ConstraintsOf(v.Service(cluster.RegistryService).Spec))
	if want := "map[] map[db:yes zone:new] [node.id==b]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestThePlanOfARecoveryNamesWhatComesBackAndWhatIsTakenOver(t *testing.T) {
	s := volumetest.New(t, "a")
	s.AddDatabase("shop_db", "a")
	image := stored("", 1)
	image.Kind, image.Image, image.Target = cluster.BackupImage, "db", "s3"
	s.Write(store.Backups.Create(image), store.Backups.Create(stored("former", 1, "shop_dbdata")),
		store.BackupTargets.Create(&cluster.BackupTarget{ID: "s3", Name: "s3"}),
		store.BackupTargets.Create(&cluster.BackupTarget{ID: "foreign", Name: "foreign", ReadOnly: true}))
	c := *s.View().Cluster()
	c.Recovery = &cluster.Recovery{Target: "s3"}
	Choose(s.View(), c.Recovery, time.Time{}, nil)
	s.Write(store.PutCluster(&c))
	before := s.View()
	plan := PlanRecovery(before)
	if got := fmt.Sprint(plan.Stacks, plan.Images, plan.TakesOver); got != "[shop] [db] [s3]" || len(plan.Backups) != 1 || plan.Backups[0].Service != "shop_db" {
		t.Errorf("the plan is %+v", plan)
	}
	s.Write(store.Backups.Delete(store.Backups.Get(before, image.ID)))
	if got := fmt.Sprint(LostImages(before, before), LostImages(before, s.View())); got != "[] [image db]" {
		t.Errorf("with and without its snapshot, the lost images are %s", got)
	}
}
