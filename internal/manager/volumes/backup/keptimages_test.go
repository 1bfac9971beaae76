package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// stateArchive is an archive of the repository with the states and images.
type stateArchive struct {
	*archive
	states map[string][]byte // by snapshot
}

// withReleases plays a test 40 days after the first of three releases. Only that one is in a state, the snapshot "old".
func withReleases(t *testing.T, play func(stateArchive)) {
	withArchive(t, "last=1", noFloor, func(base *archive) {
		a := stateArchive{base, map[string][]byte{}}
		a.release("1")
		a.addState("old")
		a.release("2")
		time.Sleep(40 * day)
		a.release("3")
		play(a)
	})
}

func (a stateArchive) add(kind cluster.BackupKind, name, image string) {
	time.Sleep(time.Second)
	b := &cluster.Backup{
		ID: name, Snapshot: name, Kind: kind, Image: image, Target: "s3", Repository: cluster.SwarmRepository,
		State: cluster.BackupDone, Started: time.Now(), Ended: time.Now(),
	}
	a.Write(store.Backups.Create(b))
	a.snapshots = append(a.snapshots, restic.Snapshot{ID: name, Time: b.Started, Tags: tags(a.View(), b)})
}

// release gives the service a new image under the same name, and new files under a new name.
func (a stateArchive) release(version string) {
	editService(a.Swarm, "shop_db", func(s *swarm.ServiceSpec) {
		files := mount.Mount{Type: mount.TypeImage, Source: "files:" + version}
		s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "app", Mounts: []mount.Mount{files}}
	})
	a.add(cluster.BackupImage, "app"+version, "app")
	a.add(cluster.BackupImage, "files"+version, "files:"+version)
}

func (a stateArchive) addState(name string) {
	var state bytes.Buffer
	if err := a.Store.Snapshot(&state); err != nil {
		a.t.Fatal(err)
	}
	a.states[name] = state.Bytes()
	a.add(cluster.BackupSwarm, name, "")
}

func (a stateArchive) restic(_ context.Context, _ cluster.Repository, args []string, _ func(io.Writer) error, out io.Writer) (err error) {
	switch args[0] {
	case "snapshots":
		err = json.NewEncoder(out).Encode(a.snapshots)
	case "dump":
		_, err = out.Write(a.states[args[1]])
	case "forget":
		a.remove(args...)
	}
	return err
}

// prune runs a prune, and compares the images that are left.
func (a stateArchive) prune(want string, wantErr bool) {
	a.t.Helper()
	r := &run{b: cluster.Backup{Repository: cluster.SwarmRepository}, target: a.View().Target("s3"), Loop: &Loop{
		Store:   a.Store,
		Propose: func(_ context.Context, changes ...store.Change) error { a.Write(changes...); return nil },
		ReadState: func(r io.Reader) (*store.Store, error) {
			st := store.New()
			return st, st.Restore(r)
		},
	}}
	r.repo = (&restic.Runner{Substitute: a.restic}).Open(cluster.Repository{Path: cluster.SwarmRepository})
	err := r.prune(a.t.Context())
	var left []string
	for _, s := range a.snapshots {
		if slices.Contains(s.Tags, "kind=image") {
			left = append(left, s.ID)
		}
	}
	if strings.Join(left, " ") != want || (err != nil) != wantErr {
		a.t.Errorf("%q are left, want %q; error: %v", left, want, err)
	}
}

func TestAnImageStaysWhileAKeptStateNamesIt(t *testing.T) {
	withReleases(t, func(a stateArchive) {
		a.prune("app1 files1 app2 app3 files3", false)
		for range 24 {
			time.Sleep(10 * day)
			a.addState(time.Now().String())
		}
		a.prune("app2 app3 files3", false)
	})
}

func TestAnImageStaysThatIsUnlistedAfterTheRestoreOfAnOlderState(t *testing.T) {
	withReleases(t, func(a stateArchive) {
		a.Write(store.Backups.Delete(store.Backups.Get(a.View(), "files1")))
		a.prune("app1 files1 app2 app3 files3", false)
	})
}

func TestAllImagesStayWhileAStateCannotBeRead(t *testing.T) {
	withReleases(t, func(a stateArchive) {
		a.states["old"] = []byte("damaged")
		a.prune("app1 files1 app2 files2 app3 files3", true)
	})
}
