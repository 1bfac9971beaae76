package backup

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const nightly = labels.Backup + "=0 3 * * *"

// stage is a swarm with a target. Its clock begins at midnight.
type stage struct {
	*volumetest.Swarm
	t *testing.T
}

func simulate(t *testing.T, play func(stage)) {
	synctest.Test(t, func(t *testing.T) {
		g := stage{volumetest.New(t, "a", "b"), t}
		g.Write(store.BackupTargets.Create(&cluster.BackupTarget{ID: "s3", Name: "s3"}))
		play(g)
	})
}

// after lets time pass, and returns the runs that are running then. One pass requests a run, and the next starts it.
func (g stage) after(d time.Duration) []*cluster.Backup {
	g.t.Helper()
	time.Sleep(d)
	g.Settle(2, func() (reconcile.Todo, time.Time) { return Plan(time.Now(), g.View(), g.View().Services(), g.NewID) })
	return slices.DeleteFunc(slices.Clone(store.Backups.List(g.View())), func(b *cluster.Backup) bool { return b.State != cluster.BackupRunning })
}

func (g stage) end(b cluster.Backup, state cluster.BackupState) {
	time.Sleep(time.Millisecond)
	if b.State, b.Ended = state, time.Now(); state == cluster.BackupDone && b.Kind != cluster.BackupPrune {
		b.Snapshot = b.ID
	}
	g.Write(store.Backups.Update(&b))
}

// want lets time pass, ends the runs that start, and compares their services or kinds. Those of services end in a state.
func (g stage) want(d time.Duration, state cluster.BackupState, want string) {
	g.t.Helper()
	var got []string
	for runs := g.after(d); len(runs) > 0 && len(got) < 10; runs = g.after(time.Millisecond) {
		got = append(got, cmp.Or(runs[0].Service, string(runs[0].Kind)))
		if runs[0].OfService() {
			g.end(*runs[0], state)
		} else {
			g.end(*runs[0], cluster.BackupDone)
		}
	}
	if strings.Join(got, " ") != want {
		g.t.Errorf("at %s: runs %q, want %q", time.Now().UTC().Format(time.Stamp), got, want)
	}
}

func TestBackupsFollowTheirScheduleAndAreRepeatedAfterAFailure(t *testing.T) {
	simulate(t, func(g stage) {
		g.AddDatabase("db", "a", nightly)
		g.want(0, "", "swarm")
		g.want(179*time.Minute, "", "")
		g.want(time.Minute, cluster.BackupFailed, "db")
		g.want(59*time.Minute, "", "")
		g.want(time.Minute, cluster.BackupDone, "db swarm") // the state lists the backups
		g.want(12*time.Hour, "", "")
		g.want(72*time.Hour, cluster.BackupDone, "db prune prune swarm") // once for all missed times
	})
}

func TestARunThatOutlastsThreeLeadersFails(t *testing.T) {
	simulate(t, func(g stage) {
		for range maxAttempts {
			if len(g.after(0)) != 1 {
				g.t.Fatal("the run does not start again")
			}
			g.Write(Interrupted(g.View(), time.Now())...)
		}
		g.want(0, "", "")
	})
}

func TestARepositoryAndANodeHaveOneRunAtATime(t *testing.T) {
	for seed := range uint64(20) {
		simulate(t, func(g stage) {
			r, ended := rand.New(rand.NewPCG(seed, 0)), map[string]bool{}
			for i := range 6 {
				g.AddDatabase(fmt.Sprintf("stack%d_db%d", r.IntN(3), i), []string{"a", "b"}[r.IntN(2)], labels.Backup+"=0 */6 * * *")
			}
			for range 100 {
				runs := g.after(time.Duration(r.IntN(60)) * time.Minute)
				for i, b := range runs {
					if slices.ContainsFunc(runs[:i], func(x *cluster.Backup) bool {
						return x.Repository == b.Repository || x.NodeID == b.NodeID && x.NodeID != ""
					}) {
						g.t.Fatalf("seed %d: two runs have the repository %s or the node %s", seed, b.Repository, b.NodeID)
					}
					if r.IntN(3) > 0 {
						g.end(*b, []cluster.BackupState{cluster.BackupDone, cluster.BackupFailed}[r.IntN(5)/4])
						ended[b.Service] = true
					}
				}
			}
			if len(ended) != 7 { // with the swarm itself
				g.t.Errorf("seed %d: only %v had runs", seed, ended)
			}
		})
	}
}

func TestAnEndlessDumpHoldsUpNeitherOtherStacksNorTheState(t *testing.T) {
	simulate(t, func(g stage) {
		g.AddDatabase("shop_db", "a", labels.Backup+"=0 2 * * *", labels.BackupCommand+"=yes")
		g.AddDatabase("bank_db", "a", nightly)
		g.want(0, "", "swarm")
		dump := g.after(2 * time.Hour)[0]
		g.Write(Request([]*cluster.Backup{{Kind: cluster.BackupSwarm, Target: "s3", Repository: cluster.SwarmRepository}}, time.Now(), g.NewID)...)
		if runs := g.after(time.Minute); len(runs) != 1 {
			g.t.Errorf("%d runs, although the state follows a backup that has just begun", len(runs))
		}
		if runs := g.after(statePatience); len(runs) != 2 {
			g.t.Error("the state waits for the dump")
		}
		if !slices.ContainsFunc(g.after(time.Hour), func(b *cluster.Backup) bool { return b.Service == "bank_db" }) {
			g.t.Error("the other stack waits for the dump")
		}
		cancelled, changes := Cancel(g.View(), time.Now(), func(b *cluster.Backup) bool { return b.Service == "shop_db" })
		if g.Write(changes...); len(cancelled) != 1 || slices.ContainsFunc(g.after(0), func(b *cluster.Backup) bool { return b.ID == dump.ID }) {
			g.t.Error("the dump was not cancelled")
		}
	})
}

func TestASealedStackGoesToTheEndOfTheQueueAfterEachBackup(t *testing.T) {
	simulate(t, func(g stage) {
		g.Write(store.Stacks.Create(&cluster.Stack{Name: "shop", Seal: &cluster.Seal{}}))
		g.AddDatabase("shop_a", "a", labels.Backup+"=0 2 * * *")
		g.AddDatabase("shop_b", "a", labels.Backup+"=30 2 * * *")
		g.AddDatabase("bank_db", "a", nightly)
		g.want(0, "", "swarm")
		first := g.after(2 * time.Hour)[0]
		g.after(30 * time.Minute)
		g.after(30 * time.Minute)
		g.end(*first, cluster.BackupDone)
		if !slices.ContainsFunc(g.after(time.Second), func(b *cluster.Backup) bool { return b.Service == "bank_db" }) {
			g.t.Error("the other stack waits for a second backup of the sealed one")
		}
	})
}

func TestABackupWaitsUntilAMoveHasStartedTheTask(t *testing.T) {
	simulate(t, func(g stage) {
		g.AddDatabase("db", "a", nightly)
		g.want(0, "", "swarm")
		run := g.after(3 * time.Hour)[0]
		move := &cluster.Transfer{ID: "move", Volumes: []cluster.TransferVolume{{Name: "dbdata"}}, Services: []string{"db"}}
		g.Write(store.Transfers.Create(move.In(cluster.TransferStarting, time.Now())))
		if !movedDuring(g.View(), run) {
			g.t.Error("a run that fails now would not be repeated")
		}
		g.Write(Interrupted(g.View(), time.Now())...)
		g.want(time.Second, "", "")
		g.want(startPatience, cluster.BackupDone, "db swarm")
	})
}

func TestASuspectBackupIsRepeatedAfterARestore(t *testing.T) {
	simulate(t, func(g stage) {
		g.AddDatabase("db", "a", nightly)
		g.want(0, "", "swarm")
		run := *g.after(3 * time.Hour)[0]
		run.Suspect = "it is empty"
		g.end(run, cluster.BackupDone)
		g.want(time.Minute, "", "swarm")
		restore := &cluster.Transfer{ID: "restore", Source: cluster.FromBackup, Volumes: run.Volumes}
		g.Write(store.Transfers.Create(restore.In(cluster.TransferDone, time.Now())))
		g.want(time.Second, cluster.BackupDone, "db swarm")
	})
}

func TestDataThatReplacesAVolumeIsBackedUpAtOnce(t *testing.T) {
	simulate(t, func(g stage) {
		g.AddDatabase("db", "a", nightly)
		g.want(0, "", "swarm")
		run := *g.after(3 * time.Hour)[0]
		g.end(run, cluster.BackupDone)
		g.want(time.Minute, "", "swarm")
		put := func(id string) {
			t := &cluster.Transfer{ID: id, Source: cluster.FromExisting, Volumes: []cluster.TransferVolume{{Name: run.Volumes[0].Name, ID: id}}}
			g.Write(store.Transfers.Create(t.In(cluster.TransferDone, time.Now())))
		}
		put(run.Volumes[0].ID)
		g.want(time.Second, "", "")
		put("other")
		g.want(time.Second, cluster.BackupDone, "db swarm")
	})
}

func TestABackupNamesTheMountsThatItLeavesOut(t *testing.T) {
	s := volumetest.New(t, "a")
	spec := volumetest.Mounts("data", "nfs")
	spec.Mounts[1].VolumeOptions = &mount.VolumeOptions{DriverConfig: &mount.Driver{Options: map[string]string{"type": "nfs"}}}
	spec.Mounts = append(spec.Mounts, mount.Mount{Type: mount.TypeBind, Source: "/srv/uploads", Target: "/uploads"},
		mount.Mount{Type: mount.TypeBind, Source: "/srv/config", Target: "/config", ReadOnly: true},
		mount.Mount{Type: mount.TypeBind, Source: "/var/run/docker.sock", Target: "/socket"}, mount.Mount{Type: mount.TypeTmpfs, Target: "/tmp"})
	s.Write(store.PutVolume(volumetest.Volume("data", "a", "a")), store.Services.Create(&cluster.Service{ID: "db", Spec: &swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: "db"}, TaskTemplate: swarm.TaskSpec{ContainerSpec: spec},
	}}))
	s.Start("db", 1, "a", cluster.StateRunning)
	got := OfService(s.View(), s.View().Service("db"), &cluster.BackupTarget{})[0].Uncovered
	if !slices.Equal(got, []string{"the volume nfs", "the bind mount /srv/uploads"}) {
		t.Errorf("not covered: %q", got)
	}
}

func TestAKeptVolumeThatIsAnotherOneIsNotBackedUp(t *testing.T) {
	s := volumetest.New(t, "a")
	s.AddDatabase("db", "a", nightly, labels.KeepData+"=true")
	for id, wantErr := range map[string]bool{"a": false, "lost": true} {
		o := s.View().EditVolume("dbdata")
		o.Kept, o.Copy = true, id
		s.Write(store.PutVolume(o))
		db := s.View().Service("db")
		if err := (&run{b: cluster.Backup{Slot: "1"}}).checkData(s.View(), db, db.Options()); (err != nil) != wantErr {
			t.Errorf("with the copy %s: %v", id, err)
		}
	}
}

func TestARunEndsAtItsTimeLimit(t *testing.T) {
	simulate(t, func(g stage) {
		g.AddDatabase("db", "a", nightly, labels.BackupTimeout+"=5m")
		r := &run{Loop: &Loop{Store: g.Store}, b: cluster.Backup{Kind: cluster.BackupDump, Service: "db"}}
		ctx, cancel := r.withTimeout(g.t.Context())
		defer cancel()
		began := time.Now()
		if <-ctx.Done(); time.Since(began) != 5*time.Minute || !strings.Contains(context.Cause(ctx).Error(), labels.BackupTimeout) {
			g.t.Errorf("after %s: %v", time.Since(began), context.Cause(ctx))
		}
	})
}

func TestARunFromTheFutureDoesNotDisturbTheSchedule(t *testing.T) {
	simulate(t, func(g stage) {
		g.AddDatabase("db", "a", nightly)
		g.want(0, "", "swarm")
		g.Write(store.Backups.Create(&cluster.Backup{
			ID: "early", Kind: cluster.BackupVolumes, Target: "s3", Service: "db", State: cluster.BackupDone, Requested: time.Now().AddDate(1, 0, 0),
		}))
		g.want(3*time.Hour, cluster.BackupDone, "db swarm")
	})
}
