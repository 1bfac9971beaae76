package scenarios

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestBackup loses the only manager with its disk and restores the swarm from a backup on a new
// host at the same address. The worker reconnects, and its container keeps running.
func TestBackup(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		dir := t.TempDir()
		file, word := filepath.Join(dir, "swarm.age"), filepath.Join(dir, "word")
		secret := filepath.Join(dir, "secret")
		for path, text := range map[string]string{word: "correct horse\n", secret: "s3cr3t-v4lue-xyzzy", word + ".wrong": "battery"} {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		f.Do("m1", "secret create key", secret)
		f.Do("m1", "config create conf", secret)
		f.Do("m1", "network create -d overlay --subnet 10.77.0.0/24 back")
		f.Do("m1", "network create -d overlay --subnet 0.0.0.0/22 sized")
		subnet := []string{"network inspect --format", "{{(index .IPAM.Config 0).Subnet}}", "sized"}
		sized := f.Do("m1", subnet[0], subnet[1:]...)
		f.Do("m1", "node update --label-add disk=fast m1")
		f.Do("m1", "service create -d --name web --network back --secret key --config conf --constraint node.hostname==w1 -p 8080:80 skep/whoami")
		f.Do("m1", "service create -d --name on-fast --constraint node.labels.disk==fast skep/whoami")
		before := f.Running("m1", "web", 1)[0]
		f.Running("m1", "on-fast", 1)
		container := f.Container(before)

		f.Refused(1, "there is no terminal", "m1", "swarm backup "+file)
		f.Refused(1, "not a swarm manager", "w1", "swarm backup --passphrase-file "+word+" "+file)
		f.Do("m1", "swarm backup --passphrase-file "+word+" "+file)
		b, err := os.ReadFile(file)
		if err != nil || bytes.Contains(b, []byte("s3cr3t")) || bytes.Contains(b, []byte("PRIVATE KEY")) {
			t.Fatalf("the file shows what is in it: %v", err)
		}
		if st, err := os.Stat(file); err != nil || st.Mode().Perm() != 0o600 {
			t.Errorf("who may read it: %v %v", st.Mode(), err)
		}
		f.Refused(1, "already part of a swarm", "m1", "swarm restore --passphrase-file "+word+" "+file)

		f.Skep("machine", "rm", "-f", "m1")
		f.Skep("machine", "create", "new") // gets the address that is free
		for name, b := range map[string][]byte{"cut": b[:len(b)-100], "changed": append(bytes.Clone(b[:len(b)-1]), b[len(b)-1]^1), "other": []byte("hello")} {
			if err := os.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		f.Refused(1, "is no backup", "new", "swarm restore --passphrase-file "+word+" "+filepath.Join(dir, "other"))
		f.Refused(1, "damaged", "new", "swarm restore --passphrase-file "+word+" "+filepath.Join(dir, "cut"))
		f.Refused(1, "damaged", "new", "swarm restore --passphrase-file "+word+" "+filepath.Join(dir, "changed"))
		f.Refused(1, "another passphrase", "new", "swarm restore --passphrase-file "+word+".wrong "+file)
		f.Do("new", "swarm restore --advertise-addr eth0 --passphrase-file "+word+" "+file)

		f.Eventually("the worker is back", func() string {
			out := f.Do("new", "node ls --format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}")
			if strings.Contains(out, "w1 Ready") && strings.Contains(out, "new Ready Leader") && !strings.Contains(out, "m1") {
				return ""
			}
			return out
		})
		if after := f.Running("new", "web", 1)[0]; after.ID != before.ID || f.Container(after) != container {
			t.Errorf("the worker's task is %+v, before %+v", after, before)
		}
		if on := f.Running("new", "on-fast", 1)[0]; on.Node != "new" {
			t.Errorf("what ran on the lost manager runs on %s", on.Node)
		}
		f.Do("new", "service create -d --name reads --secret key --config conf --network back --constraint node.hostname==new skep/whoami")
		f.Running("new", "reads", 1)
		if got := f.Do("new", "network inspect --format", "{{(index .IPAM.Config 0).Subnet}}", "back"); got != "10.77.0.0/24" {
			t.Errorf("the network has the subnet %s", got)
		}
		if got := f.Do("new", subnet[0], subnet[1:]...); got != sized || !strings.HasSuffix(got, ".0/22") {
			t.Errorf("the network of a requested size has the subnet %s, before %s", got, sized)
		}
	})
}

func TestALostManagerIsRestoredFromATargetAndKeepsItsWorkers(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		restore := "swarm restore --state-only --advertise-addr eth0 --target " + backups.AddShare(f, "m1") + backups.PassphraseFlag(f)
		f.Do("m1", "service create --name db --keep-data --backup @yearly --constraint node.hostname==w1 --mount src=rows,dst=/d"+volumeHolder)
		before := f.Running("m1", "db", 1)[0]
		f.Do("m1", "exec db.1 sh -c", "echo old >/d/file")
		f.Do("m1", "backup run")
		f.Do("m1", "exec db.1 sh -c", "echo new >/d/file")

		f.Skep("machine", "rm", "-f", "m1")
		f.Skep("machine", "create", "new") // gets the address that is free
		f.Refused(1, "none of the others", "new", restore+" --drill")
		f.Says("none are restored", "new", restore+" --dry-run")
		f.Says("this host is its manager", "new", restore+" --yes")
		await.Nodes(f, "new", "new Ready Leader", "w1 Ready")
		if after := f.Running("new", "db", 1)[0]; after.ID != before.ID {
			t.Errorf("the worker's task is %+v, before %+v", after, before)
		}
		f.OutputIs("new", "new", "exec db.1 cat /d/file")
		f.Do("new", "backup run")
	})
}

func TestARestoreRevivesNoRevokedAccess(t *testing.T) {
	for _, goesBack := range []bool{false, true} {
		inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
			restore := "swarm restore --yes --advertise-addr eth0 --target " + backups.AddShare(f, "m1") + backups.PassphraseFlag(f)
			f.Do("m1", "access enable --name "+f.IP("m1"))
			for _, name := range []string{"stays", "leaves"} {
				f.Do("m1", "access create --no-context --role admin "+name)
			}
			f.Do("m1", "backup run")

			time.Sleep(10 * time.Minute)
			f.Do("m1", "access rm leaves")
			time.Sleep(time.Minute)
			f.Skep("machine", "rm", "-f", "m1")
			f.Skep("machine", "create", "new")

			if goesBack {
				f.Says("the access of leaves is not restored", "new", restore+" --time 5m")
			} else {
				f.Do("new", restore)
			}
			if list := f.Do("new", "access ls"); !strings.Contains(list, "stays") || strings.Contains(list, "leaves") {
				t.Errorf("the restored swarm has:\n%s", list)
			}
		})
	}
}

func TestAServiceWhoseDumpIsLoadedByHandGetsNoVisitorsBefore(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		restore := "swarm restore --yes --advertise-addr eth0 --target " + backups.AddShare(f, "m1") + backups.PassphraseFlag(f)
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "service create --name db --http-host db.test --http-tls off --mount src=rows,dst=/d --backup @yearly",
			"--backup-command", "echo rows", "site:v1")
		f.Do("m1", "backup run")
		f.Skep("machine", "rm", "-f", "m1")
		f.Skep("machine", "create", "new")

		f.Says("it gets no connections until then", "new", restore)
		f.Running("new", "db", 1)
		time.Sleep(time.Minute)
		visitors.Await(f, "new", "http://db.test/", http.StatusServiceUnavailable)

		f.Do("new", "backup accept db")
		visitors.Await(f, "new", "http://db.test/", http.StatusOK)
	})
}
