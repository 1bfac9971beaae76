//go:build root

package upgrades

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fixtures/pluginkit"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// storedData is what testdata/stored/da96f4e.sh stores outside of the swarm.
type storedData struct {
	share   string // the target
	copy    string // the target as the release has left it
	inbox   *inbox.Server
	plugins pluginkit.Kit
}

func newStoredData(f *fleet.Fleet) *storedData {
	return &storedData{share: f.T.TempDir(), copy: f.T.TempDir(), inbox: inbox.Start(f, "m1"), plugins: pluginkit.New(f)}
}

// env returns the variables of the script.
func (d *storedData) env(f *fleet.Fleet) []string {
	return []string{
		"share=" + d.share, "passphrase=" + backups.PassphraseFlag(f), "inbox=" + d.inbox.URL,
		"plugin=" + d.plugins.Write(f.T, pluginkit.LogPlugin, "v1"), "logs=" + d.plugins.Shared,
	}
}

// remember records the volumes, backups, receivers and plugins, and returns a check for after the upgrade.
func (d *storedData) remember(f *fleet.Fleet) (check func()) {
	f.Run("cp", "-a", d.share+"/.", d.copy)
	unchanged := remember(f, "/skep/backup-targets", "/skep/alert-receivers", "/skep/plugins")
	homes, db, dump := keptVolumes(f), lastBackup(f, "data_db"), lastBackup(f, "data_dumped")
	return func() {
		unchanged()
		f.Do("m2", "alert receiver test all")
		f.Do("m2", "service update --quiet --force --hostname upgraded data_dumped")
		d.plugins.Logged(f, "lines", "stdout upgraded")
		d.checkVolumes(f, homes)
		d.checkBackups(f, db.ID, dump.ID)
	}
}

// keptVolumes returns the kept volumes by name.
func keptVolumes(f *fleet.Fleet) map[string]skepapi.NodeVolume {
	kept := map[string]skepapi.NodeVolume{}
	for _, v := range apiclient.List[skepapi.NodeVolume](f, "m1", "/skep/volumes") {
		if v.Kept {
			kept[v.Name] = v
		}
	}
	return kept
}

// lastBackup returns the newest backup of a service.
func lastBackup(f *fleet.Fleet, service string) cluster.Backup {
	f.T.Helper()
	all := backups.Of(f, "m1", service)
	if len(all) == 0 {
		f.T.Fatalf("%s has no backup", service)
	}
	return slices.MaxFunc(all, func(a, b cluster.Backup) int { return a.Started.Compare(b.Started) })
}

func (d *storedData) checkVolumes(f *fleet.Fleet, before map[string]skepapi.NodeVolume) {
	node := f.Running("m1", "data_anonymous", 1)[0].Node
	anonymous := f.Do("m1", "inspect data_anonymous.1 -f", `{{range .Mounts}}{{if eq .Destination "/data"}}{{.Name}}{{end}}{{end}}`)
	before[anonymous] = skepapi.NodeVolume{Node: node, ID: before[anonymous].ID} // 1.1.0 neither lists it nor has ids
	f.Eventually("the kept volumes have their homes, and ids", func() string {
		now, ids := keptVolumes(f), map[string]bool{"": true}
		for _, name := range []string{"data_db", "data_idle", "data_moved", "data_named", anonymous} {
			was, v := before[name], now[name]
			if v.Node != was.Node || ids[v.ID] || was.ID != "" && v.ID != was.ID {
				return fmt.Sprintf("%s was %+v, and is %+v", name, was, v)
			}
			ids[v.ID] = true
		}
		return ""
	})

	if users := f.Do(before["data_idle"].Node, "ps -aq --filter volume=data_idle"); users != "" {
		f.T.Fatalf("prune would spare data_idle for the containers %s", users)
	}
	f.Do(before["data_idle"].Node, "volume prune -af --filter label="+cluster.LabelStack+"=data")
	f.Do("m2", "service scale --detach data_idle=1")
	f.Do("m2", "service update --detach --force data_anonymous")
	f.Do("m2", "service update --detach --force data_moved")
	settle(f, "m1")
	for _, service := range []string{"idle", "moved", "anonymous"} {
		f.Running("m1", "data_"+service, 1)
		f.OutputIs(service, "m1", "exec data_"+service+".1 cat /data/file")
	}
}

func (d *storedData) checkBackups(f *fleet.Fleet, volumes, dump string) {
	id := keptVolumes(f)["data_db"].ID
	hasID := func() string {
		if b := lastBackup(f, "data_db"); len(b.Volumes) != 1 || b.Volumes[0].ID != id {
			return fmt.Sprintf("the volume has the id %s, and the backup is %+v", id, b)
		}
		return ""
	}
	f.Eventually("the release's backup has the id of its volume", hasID)
	f.OutputIs("the dump", "m2", "backup dump "+dump)

	f.Do("m1", "exec data_db.1 sh -c", "echo later >/data/file")
	f.Do("m2", "backup restore "+volumes)
	f.OutputIs("db\nbuilt", "m1", "exec data_db.1 cat /data/file /built")

	f.Do("m1", "exec data_db.1 sh -c", "echo upgraded >/data/file")
	old := lastBackup(f, "data_db")
	f.Do("m2", "backup run data_db")
	if complaint := hasID(); complaint != "" {
		f.T.Error(complaint)
	}
	for want, snapshot := range map[string]string{"db\n": old.Snapshot, "upgraded\n": lastBackup(f, "data_db").Snapshot} {
		dir := f.T.TempDir()
		f.Run("env", "RESTIC_PASSWORD="+backups.Passphrase, backups.Restic(), "--no-cache", "--no-lock",
			"-r", filepath.Join(d.share, "stacks", "data"), "restore", snapshot, "--target", dir)
		if got, err := os.ReadFile(filepath.Join(dir, "data_db", "file")); string(got) != want {
			f.T.Errorf("restic has restored %q, want %q: %v", got, want, err)
		}
	}
}

// restoreOnNewHost creates the machine new, and restores the release's backups of the state, an image and a volume.
func (d *storedData) restoreOnNewHost(f *fleet.Fleet) {
	f.Skep("machine", "create", "--daemon-arg=--insecure-registry=0.0.0.0/0", "new")
	f.Do("new", "swarm restore --yes --wait-nodes 1 --advertise-addr eth0"+backups.PassphraseFlag(f)+" --target "+d.copy)
	await.TaskOn(f, "new", "data_db", "new")
	f.OutputIs("db\nbuilt", "new", "exec data_db.1 cat /data/file /built")
	if got, want := f.Do("new", "service ls --format {{.Name}}"), "stack_one"; !strings.Contains(got, want) {
		f.T.Errorf("the restored swarm lacks %s:\n%s", want, got)
	}
}
