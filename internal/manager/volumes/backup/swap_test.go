package backup

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// transfer gives the volume the copy of a transfer that is no longer listed.
func (a *archive) transfer() {
	o := a.View().EditVolume("shop_dbdata")
	o.Copy = ident.New()
	o.Copies[0].ID = o.Copy
	a.Write(store.PutVolume(o))
}

func TestBackupsOfASwappedVolumeAreSuspectUntilOneIsAccepted(t *testing.T) {
	for _, formerName := range []string{"shop_dbdata", "shop_pgdata"} {
		withArchive(t, "last=1", noFloor, func(a *archive) {
			a.plant("good", "swarm=swarm kind=volumes service=shop_db slot=1 volume="+formerName+" volume-id="+formerName+":old")
			a.sync()
			first := a.backUp(day, "first", 100)
			a.transfer()
			moved := a.backUp(day, "moved", 100)
			a.accept()
			if next := a.backUp(day, "next", 100); !first.Shrunk || !moved.Shrunk || next.Suspect != "" {
				a.t.Errorf("%s: %q, after a move %q, once accepted %q", formerName, first.Suspect, moved.Suspect, next.Suspect)
			}
		})
	}
}

func TestAVolumeThatAUserHasPutInPlaceIsNotSuspect(t *testing.T) {
	for name, put := range map[string]func(*archive){
		"a slip":              func(*archive) {},
		"an earlier transfer": (*archive).transfer,
		"a chosen copy": func(a *archive) {
			a.Write(store.Transfers.Create(&cluster.Transfer{
				ID: "t", Source: cluster.FromExisting, Phase: cluster.TransferDone,
				Volumes: []cluster.TransferVolume{{Name: "shop_dbdata", ID: "second"}},
			}))
		},
		"a restored swarm": func(a *archive) {
			a.editTarget(func(t *cluster.BackupTarget) { t.TakenOver = time.Now().Add(time.Hour) })
		},
	} {
		simulate(t, func(g stage) {
			a := &archive{stage: g}
			a.AddDatabase("shop_db", "a", nightly, labels.BackupCommand+"=dump")
			a.setID("first")
			a.backUp(day, "good", 100)
			a.setID("second")
			put(a)
			if b := a.backUp(day, "next", 100); b.Shrunk != (name == "a slip") {
				a.t.Errorf("%s: %q", name, b.Suspect)
			}
		})
	}
}
