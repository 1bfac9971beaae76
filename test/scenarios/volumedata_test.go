package scenarios

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// volumeHolder is the end of a command that creates a service which only keeps its volumes.
const volumeHolder = " --quiet --no-resolve-image busybox sleep 1d"

func TestATaskPrefersTheNodeWithItsData(t *testing.T) {
	inSwarm(t, "m1 w1 w2", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "swarm update --keep-data=false")
		f.Do("m1", "node update --availability drain m1")
		backups.AddShare(f, "m1")
		for _, node := range []string{"w2", "w1"} { // one of them is not the scheduler's first choice
			f.Do(node, "volume create on-"+node)
			fleet.WriteFile(t, filepath.Join(f.Do(node, "volume inspect -f {{.Mountpoint}} on-"+node), "file"), "old")
			f.Prints("m1", "volume ls --nodes", "on-"+node)
			f.Do("m1", "service create --detach --name plain --mount src=on-"+node+",dst=/data -p mode=host,published=80,target=80"+volumeHolder)
			await.TaskOn(f, "m1", "plain", node)
			if node == "w2" {
				f.Do("m1", "service rm plain")
			}
		}
		f.Do("m1", "service update --quiet --force plain") // the old task has the port while the new one is placed
		await.TaskOn(f, "m1", "plain", "w1")
		if r := f.Try("m1", "node update --availability drain w1"); !strings.Contains(r.Err, "plain will be without the data of its volume on-w1") {
			t.Errorf("the drain said: %s", r.Err)
		}
		await.TaskOn(f, "m1", "plain", "w2")
		await.Warning(f, "m1", true, "service plain: it runs on node w2 without the data that its volume on-w1 has on node w1")
		f.Do("m1", "service update --detach --backup @yearly plain")
		f.Refused(1, "has left data behind on node w1", "m1", "backup run plain")
		f.Do("m1", "node update --availability active w1")
		f.Do("m1", "volume move --existing on-w1 w1")
		if got := f.Do("m1", "exec plain.1 cat /data/file"); got != "old" {
			t.Errorf("the file has %q", got)
		}
		await.Warning(f, "m1", false, "without the data")

		f.Do("m1", "backup run plain")
		f.Do("m1", "node update --availability drain w1")
		await.Warning(f, "m1", true, "service plain: it runs on node w2 without the data")
		f.Do("m1", "backup restore plain")
		f.Do("m1", "backup run plain")
		f.Do("m1", "node update --availability active w1")
		f.Do("m1", "backup restore --node w1 plain")
		f.Do("m1", "backup run plain")
		if got := f.Do("m1", "exec plain.1 cat /data/file"); got != "old" {
			t.Errorf("after the restores, the file has %q", got)
		}
	})
}

func TestNoBackupHidesTheDataOfARemovedNode(t *testing.T) {
	inSwarm(t, "m1 w1 w2", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "node update --availability drain m1")
		backups.AddShare(f, "m1")
		f.Do("m1", "swarm update --keep-data=false")
		f.Do("m1", "service create --name loose --backup @yearly --mount src=loose,dst=/data"+volumeHolder)
		node := f.Running("m1", "loose", 1)[0].Node
		other := map[string]string{"w1": "w2", "w2": "w1"}[node]
		f.Do("m1", "exec loose.1 sh -c", "echo rows >/data/file")
		f.Do("m1", "backup run loose")
		f.Skep("machine", "kill", node)
		await.Warning(f, "m1", true, "service loose: it runs on node "+other+" without the data")
		f.Do("m1", "node rm --force "+node)
		f.Prints("m1", "volume ls --nodes", "loose", "node was removed")
		f.Refused(1, "has left data behind on node "+node, "m1", "backup run loose")
		if r := f.Try("m1", "backup restore loose"); r.Exit != 0 || strings.Contains(r.Out, "The former data on") {
			t.Errorf("the restore: %+v", r)
		}
		f.Running("m1", "loose", 1)
		f.OutputIs("rows", "m1", "exec loose.1 cat /data/file")
		f.Do("m1", "backup run loose")
	})
}

func TestRolesHoldForBackups(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		share := backups.AddShare(f, "m1")
		shop, cafe := tenant.Of(f, "m1", "shop"), tenant.Of(f, "m1", "cafe")
		for name, c := range map[string]tenant.Client{"shop": shop, "cafe": cafe} {
			f.Do("m1", "access socket --role operate --stack "+name+" "+c.Socket)
			c.Do("service create --detach --name " + name + "_db --keep-data --backup @yearly --mount src=" + name + "_data,dst=/data" + volumeHolder)
			f.Running("m1", name+"_db", 1)
		}
		shop.Do("exec shop_db.1 sh -c", "echo orders >/data/file")
		shop.Do("backup run shop_db")
		f.Do("m1", "service update --detach --backup-target nowhere cafe_db")
		f.Refused(1, "nowhere not found", "m1", "backup run")
		if n := len(backups.Of(f, "m1", "shop_db")); n != 2 {
			t.Errorf("the label of another stack has left shop with %d backups", n)
		}
		id := backups.Of(f, "m1", "shop_db")[0].ID
		shop.Do("backup restore --as shop_old shop_db")
		cafe.Denied("has no volume", "volume rm --node m1 shop_old")
		shop.Do("volume rm --node m1 shop_old")
		cafe.Denied("not found", "backup run shop_db")
		cafe.Denied("not found", "backup cancel shop_db")
		cafe.Denied("not found", "backup accept shop_db")
		cafe.Denied("neither a service", "backup restore shop_db")
		cafe.Answers(404, "POST", "/skep/backups/"+id+"/restore", `{"As": "cafe_loot"}`)
		cafe.Denied("no node has a volume", "volume move --empty shop_data m1")
		shop.Denied("must be STACK_NAME", "backup restore --as cafe_planted shop_db")
		for _, line := range []string{"backup target ls", "backup target rm share", "backup prune", "backup cancel", "backup accept"} {
			shop.Denied("needs the role", line)
		}
		if out := shop.Do("backup run"); !strings.Contains(out, "shop_db: backup") || strings.Contains(out, "cafe") || strings.Contains(out, "state") {
			t.Errorf("shop has backed up:\n%s", out)
		}
		if seen := cafe.Do("backup ls --all") + cafe.Do("volume ls --nodes"); strings.Contains(seen, "shop") || !strings.Contains(seen, "cafe_data") {
			t.Errorf("cafe sees:\n%s", seen)
		}
		for _, path := range []string{"/skep/backups", "/skep/backup-targets", "/swarm", "/info"} {
			if _, text := apiclient.NewRaw(f, "m1").Send("GET", path, nil); strings.Contains(string(text), backups.Passphrase) {
				t.Errorf("%s has the passphrase", path)
			}
		}

		// A target that is added again has its backups listed after a check.
		f.Do("m1", "backup target rm share")
		f.Eventually("its backups are forgotten", func() string { return strings.Repeat("listed ", len(backups.Of(f, "m1", "shop_db"))) })
		f.Do("m1", "backup target add"+backups.PassphraseFlag(f)+" again "+share)
		f.Do("m1", "backup check --quick")
		shop.Do("exec shop_db.1 rm /data/file")
		shop.Do("backup restore shop_db")
		if got := shop.Do("exec shop_db.1 cat /data/file"); got != "orders" {
			t.Errorf("the file has %q", got)
		}
	})
}

// TestCommandsWarnBeforeDataIsLeftOut covers a mistyped external volume, backups and logins that are switched off, and a
// node that leaves with a kept volume.
func TestCommandsWarnBeforeDataIsLeftOut(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("w1", "volume create --opt type=tmpfs --opt device=tmpfs elsewhere")
		f.Do("w1", "volume create rows")
		f.Prints("m1", "volume ls --nodes", "rows")
		file := filepath.Join(t.TempDir(), "compose.yaml")
		deploy := func(volume, labels string) string {
			fleet.WriteFile(t, file, `
services:
  db:
    image: busybox
    command: [sleep, 1d]
    stop_signal: SIGKILL
    volumes: [data:/data, own:/own]
    deploy: {labels: {`+labels+`}, placement: {constraints: [node.hostname==w1]}, update_config: {monitor: 100ms}}
  idle: {image: busybox, volumes: [other:/other], deploy: {replicas: 0}} # only root could mount it
volumes: {data: {external: true, name: `+volume+`}, other: {external: true, name: elsewhere}, own: {}}
`)
			return "stack deploy --resolve-image never -c " + file + " shop"
		}
		// warns runs a command that must succeed, and print each of the texts once.
		warns := func(machine, line string, texts ...string) {
			t.Helper()
			r := f.Try(machine, line)
			for _, text := range texts {
				if r.Exit != 0 || strings.Count(r.Out+r.Err, text) != 1 {
					t.Errorf("%s: exit %d, want %q once in\n%s%s", line, r.Exit, text, r.Out, r.Err)
				}
			}
		}

		f.Refused(1, "service shop_db: typo", "m1", deploy("typo", "")+" --strict")
		if stacks := f.Do("m1", "network ls -q --filter name=shop") + f.Do("m1", "service ls -q"); stacks != "" {
			t.Errorf("the refused deploy has created %s", stacks)
		}
		warns("m1", deploy("typo", "")+" --dry-run", "no node has", "external volume typo, so /data will be a new, empty volume")

		const keeps, noBackups, login = `skep.keep-data: "true", skep.http.host: shop.test`, "its schedule of backups ends", "its login is switched off"
		backups.AddShare(f, "m1")
		f.Do("m1", deploy("rows", keeps)+" --strict")
		protect := "service update --detach --backup @yearly --http-login ann shop_db"
		f.Do("m1", protect)
		const opens = "shop.test would admit visitors without a login"
		warns("m1", deploy("rows", keeps)+" --dry-run", noBackups, opens)
		f.Refused(1, "add --accept backups-removed --accept login-removed", "m1", deploy("rows", keeps))
		warns("m1", deploy("rows", keeps)+" --accept backups-removed,login-removed", "shop_db: "+noBackups, opens)
		f.Do("m1", protect)
		warns("m1", "service rollback --detach shop_db", noBackups, login)
		f.Do("m1", protect)
		warns("m1", "stack rollback --accept login-removed shop 1", noBackups, opens)

		f.Eventually("w1 knows that its volume is kept", func() string {
			return fleet.Wants(1, strings.Count(f.Do("w1", "volume inspect rows"), `"Kept": true`), "marks")
		})
		warns("w1", "swarm leave", "WARNING: Node w1 has data", "skep volume move rows NODE", "Node left the swarm.")
		warns("m1", "node rm --force w1", "WARNING: Node w1 has data", "Volume rows of shop_db has no backup", "skep volume move rows NODE")
	})
}
