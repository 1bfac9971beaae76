package volumes

import (
	"context"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

// leader is a swarm of the nodes a and b, with the API of its only manager.
type leader struct {
	*volumetest.Swarm
	api *API
}

func (*leader) IsLeader() bool                     { return true }
func (*leader) VerifyLeader(context.Context) error { return nil }
func (*leader) Complete() error                    { return nil }
func (l *leader) OnDisk() (store.Frozen, error)    { return l.Freeze(), nil }

func newLeader(t *testing.T) *leader {
	l := &leader{Swarm: volumetest.New(t, "a", "b")}
	l.api = New(calls.New(l.Store, l, nil), Config{Progress: func(string) (int64, int64) { return 0, 0 }})
	l.Write(store.BackupTargets.Create(&cluster.BackupTarget{ID: "s3", Name: "s3"}))
	return l
}

// addBackup adds a backup of volumes on a node, or a dump if there are none.
func (l *leader) addBackup(id, service, node string, volumes ...string) {
	v := l.View()
	b := &cluster.Backup{ID: id, Kind: cluster.BackupDump, Target: "s3", Service: service, Labels: v.Service(service).Spec.Labels, NodeID: node, Snapshot: id}
	for _, name := range volumes {
		b.Kind, b.Volumes = cluster.BackupVolumes, append(b.Volumes, cluster.TransferVolume{Name: name, Labels: v.LocalVolume(name).CopyOn(node).Labels})
	}
	l.Write(store.Backups.Create(b))
}

func TestALimitedClientReachesOnlyTheDataOfItsStack(t *testing.T) {
	ctx, shop := t.Context(), &cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"shop"}}
	move := func(volume, node string, source cluster.TransferSource) func(*API) error {
		return func(a *API) error {
			_, err := a.Move(ctx, volume, skepapi.MoveRequest{Node: node, Source: source}, shop)
			return err
		}
	}
	restore := func(id, volume, as string) func(*API) error {
		return func(a *API) error {
			_, err := a.Restore(ctx, id, skepapi.RestoreRequest{Volume: volume, As: as}, shop)
			return err
		}
	}
	allowed, hidden, denied := func(err error) bool { return err == nil }, errdefs.IsNotFound, errdefs.IsPermissionDenied
	for name, c := range map[string]struct {
		do   func(*API) error
		want func(error) bool
	}{
		"move its volume":                       {move("shop_dbdata", "b", ""), allowed},
		"move another":                          {move("bank_dbdata", "b", ""), hidden},
		"empty another":                         {move("bank_dbdata", "b", cluster.FromEmpty), hidden},
		"move its volume with a lent one":       {move("shop_appdata", "b", ""), denied},
		"choose its copy over another's":        {move("shop_twin", "b", cluster.FromExisting), denied},
		"cancel the move of another's copy":     {move("shop_twin", "a", ""), denied},
		"restore its backup":                    {restore("own", "", ""), allowed},
		"restore it under a new name":           {restore("own", "", "shop_new"), allowed},
		"restore it into another stack":         {restore("own", "", "bank_new"), denied},
		"restore it into a longer stack's name": {restore("own", "", "shop_eu_new"), denied},
		"restore it over a volume":              {restore("own", "", "shop_twin"), errdefs.IsConflict},
		"restore another's backup":              {restore("foreign", "", ""), hidden},
		"restore that under its own name":       {restore("foreign", "", "shop_new"), hidden},
		"restore a lent volume":                 {restore("lent", "", ""), denied},
		"restore that one under its own name":   {restore("lent", "bank_files", "shop_new"), denied},
		"restore its part of that backup":       {restore("lent", "shop_appdata", ""), allowed},
		"remove another's volume":               {func(a *API) error { return a.RemoveVolume(ctx, "bank_files", "a", shop) }, hidden},
		"remove one that is moving":             {func(a *API) error { return a.RemoveVolume(ctx, "shop_twin", "b", shop) }, errdefs.IsConflict},
		"read another's dump":                   {func(a *API) error { return a.Dump(ctx, "dump", shop, io.Discard) }, hidden},
	} {
		l := newLeader(t)
		l.AddDatabase("shop_db", "a")
		l.AddDatabase("bank_db", "a")
		l.AddService("shop_app", 1, []string{"shop_appdata", "bank_files"})
		l.Start("shop_app", 1, "a", cluster.StateRunning)
		twin, bank := volumetest.Volume("shop_twin", "a", "a", "b"), map[string]string{cluster.LabelStack: "bank"}
		twin.Copies[0].Labels = bank
		l.Write(store.PutVolume(twin), store.PutVolume(volumetest.Volume("shop_appdata", "a", "a")), store.PutVolume(volumetest.Volume("bank_files", "a", "a")),
			store.Transfers.Create(&cluster.Transfer{
				ID: "x", Source: cluster.FromNode, From: "a", To: "b", Phase: cluster.TransferCopying,
				Volumes: []cluster.TransferVolume{{Name: twin.Name, Labels: bank}},
			}))
		l.addBackup("own", "shop_db", "a", "shop_dbdata")
		l.addBackup("foreign", "bank_db", "a", "bank_dbdata")
		l.addBackup("lent", "shop_app", "a", "shop_appdata", "bank_files")
		l.addBackup("dump", "bank_db", "a")
		before := l.View().Index()
		if err := c.do(l.api); !c.want(err) || (err == nil) != (l.View().Index() > before) {
			t.Errorf("%s: error %v after %d writes", name, err, l.View().Index()-before)
		}
	}
}

func TestARestoreReplacesTheVolumeOfItsOwnReplica(t *testing.T) {
	for replicas, want := range map[uint64]string{1: "a", 2: "b"} { // the only replica has gone from b to a
		l := newLeader(t)
		l.AddService("db", replicas, []string{"data"})
		l.Start("db", 1, "a", cluster.StateRunning)
		l.Write(store.PutVolume(volumetest.Volume("data", "a", "a", "b")))
		l.addBackup("second", "db", "b", "data")
		if got, err := l.api.Restore(t.Context(), "second", skepapi.RestoreRequest{}, nil); err != nil || got.From != want || got.To != want {
			t.Errorf("%d replicas: from %q to %q, %v; want node %s", replicas, got.From, got.To, err, want)
		}
	}
}

func TestARestoreAfterALossLeavesASharedVolumeThatIsInUseAgain(t *testing.T) {
	l := newLeader(t)
	l.AddService("thumbs", 1, []string{"thumbs", "uploads"}, "skep.keep-data=true")
	l.Start("thumbs", 1, "", cluster.StatePending)
	l.SetNode("b", swarm.NodeStateDown, swarm.NodeAvailabilityActive)
	lost, shared := volumetest.Volume("thumbs", "b", "b"), volumetest.Volume("uploads", "a", "a", "b")
	lost.Kept, shared.Kept = true, true
	l.Write(store.PutVolume(lost), store.PutVolume(shared))
	l.addBackup("both", "thumbs", "b", "thumbs", "uploads")
	got, err := l.api.Restore(t.Context(), "both", skepapi.RestoreRequest{}, nil)
	if err != nil || got.To != "a" || len(got.Volumes) != 1 || got.Volumes[0].Name != "thumbs" {
		t.Errorf("it restores %v on %q, %v; want only thumbs on a", got.Volumes, got.To, err)
	}
}

func TestOnlyATransferThatIsStuckCanBeReplaced(t *testing.T) {
	for name, c := range map[string]struct {
		state           swarm.NodeState
		err, choice     string
		refused, chores bool
	}{
		"it goes on":               {state: swarm.NodeStateReady, choice: "a", refused: true},
		"its node is down":         {state: swarm.NodeStateDown, choice: "a", chores: true},
		"its node fails":           {state: swarm.NodeStateReady, err: "I/O error", choice: "a", chores: true},
		"its copy is chosen again": {state: swarm.NodeStateReady, err: "I/O error", choice: "b"},
	} {
		l := newLeader(t)
		l.SetNode("b", c.state, swarm.NodeAvailabilityActive)
		l.Write(store.PutVolume(volumetest.Volume("data", "b", "a", "b")), store.Transfers.Create(&cluster.Transfer{
			ID: "x", Source: cluster.FromNode, From: "a", To: "b", Phase: cluster.TransferInstalling, Err: c.err,
			Volumes: []cluster.TransferVolume{{Name: "data"}},
		}))
		_, err := l.api.Move(t.Context(), "data", skepapi.MoveRequest{Node: c.choice, Source: cluster.FromExisting}, nil)
		old, awaited := store.Transfers.Get(l.View(), "x"), l.View().LocalVolume("data").Awaited
		setAside := slices.Equal(old.Chores, []cluster.Chore{{NodeID: "b", Op: cluster.ChoreSetAside, Volume: "data", Copy: "x"}})
		if (err != nil) != c.refused || old.Busy() != c.refused || awaited == c.refused || setAside != c.chores {
			t.Errorf("%s: error %v, awaited %v, the old transfer is %s with %v", name, err, awaited, old.Phase, old.Chores)
		}
	}
}

func TestTheListHasTheDatabaseThatANodeReports(t *testing.T) {
	l := newLeader(t)
	for _, kind := range []string{"", "PostgreSQL", ""} {
		report := nodeapi.VolumeReport{NodeID: "a", Volumes: []nodeapi.ReportedVolume{{Name: "data", ID: "x", Database: kind}}}
		_, err := l.api.report(t.Context(), report)
		if list, _ := l.api.Volumes(t.Context()); err != nil || len(list) != 1 || list[0].Database != kind {
			t.Errorf("%q: %+v, %v", kind, list, err)
		}
	}
}

func TestUndoingARestoreOnAnotherNodeEmptiesNoVolumeThatCouldMove(t *testing.T) {
	const aside = "rows.replaced-20260301-030000-a7jf"
	for name, c := range map[string]struct {
		logCopy string // the id of the other volume's copy
		state   swarm.NodeState
		refused bool
	}{
		"the restore has not touched the other volume": {"b", swarm.NodeStateReady, true},
		"it was empty before the restore":              {"a7jf0123", swarm.NodeStateReady, false},
		"its node is lost":                             {"b", swarm.NodeStateDown, false},
	} {
		l, log := newLeader(t), volumetest.Volume("log", "b", "b")
		log.Copies[0].ID = c.logCopy
		l.AddService("db", 1, []string{"rows", "log"}, "skep.keep-data=true")
		l.Write(store.PutVolume(volumetest.Volume("rows", "b", "b")), store.PutVolume(log), store.PutVolume(volumetest.Volume(aside, "", "a")))
		l.Start("db", 1, "b", cluster.StateRunning)
		l.SetNode("b", c.state, swarm.NodeAvailabilityActive)
		_, err := l.api.Move(t.Context(), aside, skepapi.MoveRequest{Node: "a", Source: cluster.FromExisting}, nil)
		if (err != nil) != c.refused || c.refused && !strings.Contains(err.Error(), "'skep volume move log a' first") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
