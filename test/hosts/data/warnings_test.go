package data

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestCommandsWarnBeforeDataIsLeftOut covers a mistyped external volume, backups and logins that are switched off, and a
// node that leaves with a kept volume.
func TestCommandsWarnBeforeDataIsLeftOut(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "w1")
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
    volumes: [data:/data, other:/other, own:/own]
    deploy: {labels: {`+labels+`}, placement: {constraints: [node.hostname==w1]}, update_config: {monitor: 100ms}}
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

	const keeps, noBackups, login = `skep.keep-data: "true"`, "its backups are switched off", "its login is switched off"
	backups.AddShare(f, "m1")
	f.Do("m1", deploy("rows", keeps)+" --strict")
	protect := "service update --detach --backup @yearly --http-login ann --label-add skep.http.host=shop.test shop_db"
	f.Do("m1", protect)
	warns("m1", deploy("rows", keeps)+" --dry-run", noBackups, login)
	warns("m1", deploy("rows", keeps), "service shop_db: "+noBackups, login)
	f.Do("m1", protect)
	warns("m1", "service rollback --detach shop_db", noBackups, login)
	f.Do("m1", protect)
	warns("m1", "stack rollback shop 1", noBackups, login)

	f.Eventually("w1 knows that its volume is kept", func() string {
		return fleet.Wants(1, strings.Count(f.Do("w1", "volume inspect rows"), `"Kept": true`), "marks")
	})
	warns("w1", "swarm leave", "WARNING: Node w1 has data", "skep volume move rows NODE", "Node left the swarm.")
	warns("m1", "node rm --force w1", "WARNING: Node w1 has data", "Volume rows of shop_db has no backup", "skep volume move rows NODE")
}
