package volumes

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestADumpReplacesOnlyWhatItHas(t *testing.T) {
	const dump, load = labels.BackupCommand + "=dump", labels.BackupLoadCommand + "=load"
	shop := &cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"shop"}}
	for _, c := range []struct {
		service string
		req     skepapi.RestoreRequest
		want    string // the volumes that are replaced, or a part of the error
	}{
		{"shop_db", skepapi.RestoreRequest{}, "[shop_dbdata]"},
		{"shop_db", skepapi.RestoreRequest{As: "shop_old"}, "as a new volume"},
		{"shop_db", skepapi.RestoreRequest{Volume: "bank_dbdata"}, "no volume bank_dbdata"},
		{"bank_db", skepapi.RestoreRequest{}, "not found"},
		{"shop_wiki", skepapi.RestoreRequest{}, "--volume NAME"},
		{"shop_wiki", skepapi.RestoreRequest{Volume: "shop_pages"}, "[shop_pages]"},
	} {
		l := newLeader(t)
		l.AddDatabase("shop_db", "a", dump, load)
		l.AddDatabase("bank_db", "a", dump, load)
		l.AddService("shop_wiki", 1, []string{"shop_pages", "shop_uploads"}, labels.KeepData+"=true", dump, load)
		l.Write(store.PutVolume(volumetest.Volume("shop_pages", "a", "a")), store.PutVolume(volumetest.Volume("shop_uploads", "a", "a")))
		l.Start("shop_wiki", 1, "a", cluster.StateRunning)
		owner := l.View().Service(c.service).Spec.Labels
		l.Write(store.Backups.Create(&cluster.Backup{
			ID: "b1", Kind: cluster.BackupDump, Target: "s3", Service: c.service, Slot: "1", Labels: owner, Snapshot: "s",
			Repository: cluster.RepositoryOf(c.service, owner),
		}))
		_, err := l.api.Restore(t.Context(), "b1", c.req, shop)
		got := fmt.Sprint(err)
		for _, transfer := range store.Transfers.List(l.View()) {
			got = fmt.Sprint(transfer.Names())
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s with %+v: got %s, want %s", c.service, c.req, got, c.want)
		}
	}
}
