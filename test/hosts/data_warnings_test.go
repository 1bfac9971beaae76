package hosts

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestCommandsWarnBeforeDataIsLeftOut covers a mistyped external volume, backups and logins that are switched off, and a
// node that leaves with a kept volume.
func TestCommandsWarnBeforeDataIsLeftOut(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1")
	f.swarm([]string{"m1"}, []string{"w1"})
	f.load("busybox", "w1")
	f.do("w1", "volume create --opt type=tmpfs --opt device=tmpfs elsewhere")
	f.do("w1", "volume create rows")
	f.prints("m1", "volume ls --nodes", "rows")
	file := filepath.Join(t.TempDir(), "compose.yaml")
	deploy := func(volume, labels string) string {
		writeFile(t, file, `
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
		r := f.try(machine, line)
		for _, text := range texts {
			if r.exit != 0 || strings.Count(r.out+r.err, text) != 1 {
				t.Errorf("%s: exit %d, want %q once in\n%s%s", line, r.exit, text, r.out, r.err)
			}
		}
	}

	f.refused(1, "service shop_db: typo", "m1", deploy("typo", "")+" --strict")
	if stacks := f.do("m1", "network ls -q --filter name=shop") + f.do("m1", "service ls -q"); stacks != "" {
		t.Errorf("the refused deploy has created %s", stacks)
	}
	warns("m1", deploy("typo", "")+" --dry-run", "no node has", "external volume typo, so /data will be a new, empty volume")

	const keeps, backups, login = `skep.keep-data: "true"`, "its backups are switched off", "its login is switched off"
	f.addShare("m1")
	f.do("m1", deploy("rows", keeps)+" --strict")
	protect := "service update --detach --backup @yearly --http-login ann --label-add skep.http.host=shop.test shop_db"
	f.do("m1", protect)
	warns("m1", deploy("rows", keeps)+" --dry-run", backups, login)
	warns("m1", deploy("rows", keeps), "service shop_db: "+backups, login)
	f.do("m1", protect)
	warns("m1", "service rollback --detach shop_db", backups, login)
	f.do("m1", protect)
	warns("m1", "stack rollback shop 1", backups, login)

	f.eventually("w1 knows that its volume is kept", func() string {
		return wants(1, strings.Count(f.do("w1", "volume inspect rows"), `"Kept": true`), "marks")
	})
	warns("w1", "swarm leave", "WARNING: Node w1 has data", "skep volume move rows NODE", "Node left the swarm.")
	warns("m1", "node rm --force w1", "WARNING: Node w1 has data", "Volume rows of shop_db has no backup", "skep volume move rows NODE")
}
