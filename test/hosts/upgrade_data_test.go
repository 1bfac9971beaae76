package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
)

// storedData is what testdata/stored/da96f4e.sh stores outside of the swarm.
type storedData struct {
	share   string // the target
	copy    string // the target as the release has left it
	inbox   *inbox
	plugins pluginKit
}

func (f *fleet) newStoredData() *storedData {
	return &storedData{share: f.t.TempDir(), copy: f.t.TempDir(), inbox: f.newInbox("m1"), plugins: f.newPluginKit()}
}

// env returns the variables of the script.
func (d *storedData) env(f *fleet) []string {
	return []string{
		"share=" + d.share, "passphrase=" + f.passphraseFlag(), "inbox=" + d.inbox.url,
		"plugin=" + d.plugins.write(f.t, logPlugin, "v1"), "logs=" + d.plugins.shared,
	}
}

// remember records the volumes, backups, receivers and plugins, and returns a check for after the upgrade.
func (d *storedData) remember(f *fleet) (check func()) {
	f.run("cp", "-a", d.share+"/.", d.copy)
	unchanged := f.remember("/skep/backup-targets", "/skep/alert-receivers", "/skep/plugins")
	homes, db, dump := f.keptVolumes(), f.lastBackup("data_db"), f.lastBackup("data_dumped")
	return func() {
		unchanged()
		f.do("m2", "alert test all")
		f.do("m2", "service update --quiet --force --hostname upgraded data_dumped")
		d.plugins.logged(f, "lines", "stdout upgraded")
		d.checkVolumes(f, homes)
		d.checkBackups(f, db.ID, dump.ID)
		d.restoreOnNewHost(f)
	}
}

// keptVolumes returns the kept volumes by name.
func (f *fleet) keptVolumes() map[string]cluster.NodeVolume {
	kept := map[string]cluster.NodeVolume{}
	for _, v := range getList[cluster.NodeVolume](f, "m1", "/skep/volumes") {
		if v.Kept {
			kept[v.Name] = v
		}
	}
	return kept
}

// lastBackup returns the newest backup of a service.
func (f *fleet) lastBackup(service string) cluster.Backup {
	f.t.Helper()
	all := f.backupsOf("m1", service)
	if len(all) == 0 {
		f.t.Fatalf("%s has no backup", service)
	}
	return slices.MaxFunc(all, func(a, b cluster.Backup) int { return a.Started.Compare(b.Started) })
}

func (d *storedData) checkVolumes(f *fleet, before map[string]cluster.NodeVolume) {
	node := f.running("m1", "data_anonymous", 1)[0].node
	anonymous := f.do("m1", "inspect data_anonymous.1 -f", `{{range .Mounts}}{{if eq .Destination "/data"}}{{.Name}}{{end}}{{end}}`)
	before[anonymous] = cluster.NodeVolume{Node: node}
	f.eventually("the kept volumes have their homes, and ids", func() string {
		now, ids := f.keptVolumes(), map[string]bool{"": true}
		for _, name := range []string{"data_db", "data_idle", "data_moved", "data_named", anonymous} {
			v := now[name]
			if v.Node != before[name].Node || ids[v.ID] {
				return fmt.Sprintf("%s was %+v, and is %+v", name, before[name], v)
			}
			ids[v.ID] = true
		}
		return ""
	})

	if users := f.do(before["data_idle"].Node, "ps -aq --filter volume=data_idle"); users != "" {
		f.t.Fatalf("prune would spare data_idle for the containers %s", users)
	}
	f.do(before["data_idle"].Node, "volume prune -af --filter label="+cluster.LabelStack+"=data")
	f.do("m2", "service scale --detach data_idle=1")
	f.do("m2", "service update --detach --force data_anonymous")
	f.do("m2", "service update --detach --force data_moved")
	f.settle("m1")
	for _, service := range []string{"idle", "moved", "anonymous"} {
		f.running("m1", "data_"+service, 1)
		f.outputIs(service, "m1", "exec data_"+service+".1 cat /data/file")
	}
}

func (d *storedData) checkBackups(f *fleet, volumes, dump string) {
	id := f.keptVolumes()["data_db"].ID
	hasID := func() string {
		if b := f.lastBackup("data_db"); len(b.Volumes) != 1 || b.Volumes[0].ID != id {
			return fmt.Sprintf("the volume has the id %s, and the backup is %+v", id, b)
		}
		return ""
	}
	f.eventually("the release's backup has the id of its volume", hasID)
	f.outputIs("the dump", "m2", "backup dump "+dump)

	f.do("m1", "exec data_db.1 sh -c", "echo later >/data/file")
	f.do("m2", "backup restore "+volumes)
	f.outputIs("db\nbuilt", "m1", "exec data_db.1 cat /data/file /built")

	f.do("m1", "exec data_db.1 sh -c", "echo upgraded >/data/file")
	old := f.lastBackup("data_db")
	f.do("m2", "backup run data_db")
	if complaint := hasID(); complaint != "" {
		f.t.Error(complaint)
	}
	for want, snapshot := range map[string]string{"db\n": old.Snapshot, "upgraded\n": f.lastBackup("data_db").Snapshot} {
		dir := f.t.TempDir()
		f.run("env", "RESTIC_PASSWORD="+backupPassphrase, plainRestic(), "--no-cache", "--no-lock",
			"-r", filepath.Join(d.share, "stacks", "data"), "restore", snapshot, "--target", dir)
		if got, err := os.ReadFile(filepath.Join(dir, "data_db", "file")); string(got) != want {
			f.t.Errorf("restic has restored %q, want %q: %v", got, want, err)
		}
	}
}

// restoreOnNewHost restores the state, the built image and the volume that the release has backed up.
func (d *storedData) restoreOnNewHost(f *fleet) {
	f.skep("machine", "create", "--daemon-arg=--insecure-registry=0.0.0.0/0", "new")
	defer f.skep("machine", "rm", "-f", "new")
	f.do("new", "backup restore --all --yes --nodes 1 --advertise-addr eth0"+f.passphraseFlag()+" "+d.copy)
	f.runsOn("new", "data_db", "new")
	f.outputIs("db\nbuilt", "new", "exec data_db.1 cat /data/file /built")
	if got, want := f.do("new", "service ls --format {{.Name}}"), "stack_one"; !strings.Contains(got, want) {
		f.t.Errorf("the restored swarm lacks %s:\n%s", want, got)
	}
}
