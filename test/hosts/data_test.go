package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestDataStaysWithItsService follows one volume through drains, constraints and the loss of its node. w2 has
// userns-remap.
func TestDataStaysWithItsService(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1")
	f.skep("machine", "create", "--daemon-arg=--userns-remap=default", "w2")
	f.swarm([]string{"m1"}, []string{"w1", "w2"}, "--availability", "drain")
	f.load("busybox", "w1", "w2")
	f.addShare("m1")
	for _, part := range []struct {
		name string
		run  func(*fleet)
	}{{"preference", prefersItsData}, {"moves", movesItsData}, {"lost node", waitsForItsData}} {
		if !t.Run(part.name, func(t *testing.T) { part.run(f.in(t)) }) {
			return
		}
	}
}

func prefersItsData(f *fleet) {
	for _, node := range []string{"w2", "w1"} { // one of them is not the scheduler's first choice
		f.do(node, "run --rm -v on-"+node+":/data busybox sh -c", "echo old >/data/file")
		f.eventually("the volume is listed", func() string {
			if out := f.do("m1", "volume ls --nodes"); !strings.Contains(out, "on-"+node) {
				return out
			}
			return ""
		})
		f.do("m1", "service create --detach --name plain --mount src=on-"+node+",dst=/data -p mode=host,published=80,target=80"+volumeHolder)
		f.runsOn("m1", "plain", node)
		if node == "w2" {
			f.do("m1", "service rm plain")
		}
	}
	f.do("m1", "service update --quiet --force plain") // the old task has the port while the new one is placed
	f.runsOn("m1", "plain", "w1")
	if r := f.try("m1", "node update --availability drain w1"); !strings.Contains(r.err, "plain will be without the data of its volume on-w1") {
		f.t.Errorf("the drain said: %s", r.err)
	}
	f.runsOn("m1", "plain", "w2")
	f.warns("m1", true, "service plain: it runs on node w2 without the data that its volume on-w1 has on node w1")
	f.do("m1", "service update --detach --backup @yearly plain")
	f.refused(1, "has left data behind on node w1", "m1", "backup run plain")
	f.do("m1", "node update --availability active w1")
	f.do("m1", "volume move --existing on-w1 w1")
	if got := f.do("m1", "exec plain.1 cat /data/file"); got != "old" {
		f.t.Errorf("the file has %q", got)
	}
	f.warns("m1", false, "without the data")

	f.do("m1", "backup run plain")
	f.do("m1", "node update --availability drain w1")
	f.warns("m1", true, "service plain: it runs on node w2 without the data")
	f.do("m1", "backup restore plain")
	f.do("m1", "backup run plain")
	f.do("m1", "node update --availability active w1")
	f.do("m1", "backup restore --node w1 plain")
	f.do("m1", "backup run plain")
	if got := f.do("m1", "exec plain.1 cat /data/file"); got != "old" {
		f.t.Errorf("after the restores, the file has %q", got)
	}
	f.do("m1", "service rm plain")
}

// oddFiles makes files of all kinds, and listFiles describes them.
const (
	oddFiles = `mkdir -p a/b; echo text >a/file; ln a/file a/b/hard; ln -s /etc/passwd a/link; mkfifo a/pipe; truncate -s 1G sparse
		echo end >>sparse; chown -h 1234:5678 a/file a/link; chmod 4750 a/file; chmod 1777 a/b; setfattr -n user.note -v kept a/file
		setfattr -n trusted.note -v kept a; touch -h -d '2001-02-03 04:05:06.789' a/file a/link a/b a; chown 70:70 .; chmod 750 .`
	listFiles = `find . -printf '%p %y %m %U:%G %T@ %n %l\n' | sort; getfattr -hRd -m - a; cat a/b/hard; tail -c4 sparse; [ $(du -k sparse | cut -f1) -lt 999 ]`
)

func (f *fleet) deployShop(flag string) {
	f.t.Helper()
	file := filepath.Join(f.t.TempDir(), "stack.yml")
	writeFile(f.t, file, `services: {db: {image: busybox, command: [sleep, "1000000"], init: true, volumes: ["data:/data", "log:/log"],
  deploy: {labels: {skep.backup: "@yearly"}, update_config: {monitor: 100ms}}}}
volumes: {data: , log: }`)
	f.do("m1", "stack deploy "+flag+" --resolve-image never -c "+file+" shop")
}

func movesItsData(f *fleet) {
	f.do("m1", "swarm update --keep-data")
	f.do("m1", "node update --availability pause w2")
	f.deployShop("--detach=false")
	f.do("m1", "node update --availability active w2")
	want := f.inside("w1", "set -e; cd "+f.volumeDir("w1", "shop_data")+"; "+oddFiles+"; "+listFiles)
	arrived := func(node string) {
		f.t.Helper()
		f.runsOn("m1", "shop_db", node)
		if got := f.inside(node, "set -e; cd "+f.volumeDir(node, "shop_data")+"; "+listFiles); got != want {
			f.t.Fatalf("on %s:\n%s\nwant:\n%s", node, got, want)
		}
		if got := f.do("m1", "exec shop_db.1 stat -c %u:%g /data/a/file"); got != "1234:5678" {
			f.t.Errorf("on %s the task sees the owner %s", node, got)
		}
		f.eventually("the source is deleted", func() string {
			return f.do(other(node, "w1", "w2"), "volume ls -q --filter name=^shop_(data|log)$")
		})
	}
	f.do("m1", "node update --availability drain --wait w1")
	arrived("w2")

	// Without another node the task runs on, and the move follows when there is one.
	f.do("m1", "service update --detach --constraint-add node.hostname==w1 shop_db")
	f.warns("m1", true, "service shop_db: its volumes shop_data, shop_log cannot be moved", "no suitable node")
	f.runsOn("m1", "shop_db", "w2")
	f.do("m1", "node update --availability active w1")
	arrived("w1")
	f.refused(1, "scheduling constraints not satisfied", "m1", "volume move shop_data w2")

	f.do("m1", "stack rm --detach=false shop")
	f.createIdle("m1", "ballast", "--constraint node.hostname==w1")
	f.deployShop("--detach=false")
	f.runsOn("m1", "shop_db", "w1")

	f.do("w1", "run -d --name reader -v shop_log:/log busybox sleep 1000000")
	f.refused(1, "is in use by the container", "m1", "volume move shop_data w2")
	f.runsOn("m1", "shop_db", "w1")
	f.do("w1", "rm -f reader")
	f.do("m1", "volume move --detach shop_log w2")
	f.runsOn("m1", "shop_db", "w2")
	if r := f.try("w1", "run --rm -v shop_data:/data busybox ls /data/a"); r.exit == 0 {
		f.t.Error("the source can be used after the move")
	} else if !strings.Contains(r.err, "has moved to node w2") { // it was deleted already, so this has made a new one
		f.do("w1", "volume rm shop_data")
	}
	arrived("w2")

	f.do("m1", "backup run shop_db")
	f.inside("w2", "rm -r "+f.volumeDir("w2", "shop_data")+"/a")
	f.do("m1", "backup restore --node w1 shop_db")
	arrived("w1")
}

func waitsForItsData(f *fleet) {
	f.do("m1", "exec shop_db.1 sh -c", "echo newer >/data/late")
	f.skep("machine", "kill", "w1")
	f.waitsWith("m1", "shop_db", "is on node w1, which is down", "restore the backup of 20", "volume move --empty")
	f.do("m1", "stack rm shop") // the task that waits must not be placed on its way out
	f.deployShop("--detach=true")
	f.waitsWith("m1", "shop_db", "is on node w1, which is down")
	if made := f.do("w2", "volume ls -q --filter name=^shop_data$"); made != "" {
		f.t.Errorf("w2 has got an empty volume %s", made)
	}
	f.refused(1, "node w1 is down", "m1", "backup run shop_db")
	f.warns("m1", true, "service shop_db: its backup of", "node w1 is down")
	f.do("m1", "backup restore shop_db")
	f.runsOn("m1", "shop_db", "w2")
	f.do("m1", "exec shop_db.1 sh -c", "[ -e /data/a/file ] && [ ! -e /data/late ]")

	f.skep("machine", "start", "w1")
	f.eventually("the old copy is set aside", func() string { return f.do("w1", "volume ls -q --filter name=^shop_data$") })
	aside := f.do("w1", "volume ls -q --filter name=^shop_data.replaced")
	f.eventually("the swarm knows of it", func() string {
		if out := f.do("m1", "volume ls --nodes"); !strings.Contains(out, aside) {
			return out
		}
		return ""
	})
	f.do("m1", "volume move --existing "+aside+" w1")
	f.do("m1", "exec shop_db.1 grep -q newer /data/late")
	f.do("m1", "volume move shop_data w2")
	old := strings.Fields(f.do("w2", "volume ls -q --filter name=^shop_data.replaced"))[0]
	f.refused(1, "volume is in use", "m1", "volume rm --node w2 shop_log")
	f.do("m1", "volume rm --node w2 "+old)
	f.refused(1, "no such volume", "w2", "volume inspect "+old)

	// A host that is removed and joins again has another id.
	f.do("w2", "swarm leave")
	f.do("m1", "node rm --force w2")
	f.waitsWith("m1", "shop_db", "is on node w2, which has left the swarm")
	f.do("w2", "swarm join --advertise-addr eth0 --token "+f.do("m1", "swarm join-token -q worker")+" "+f.ip("m1")+":2377")
	f.runsOn("m1", "shop_db", "w2")
	f.do("m1", "exec shop_db.1 cat /data/a/file")

	f.skep("machine", "kill", "w2")
	f.waitsWith("m1", "shop_db", "which is down")
	f.do("m1", "volume move --empty shop_data w1")
	if got := f.do("m1", "exec shop_db.1 ls /data /log"); got != "/data:\n\n/log:" {
		f.t.Errorf("the volumes have %q", got)
	}
}

// TestDatabaseGuide types the guide, and the restore with plain restic.
func TestDatabaseGuide(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1")
	f.swarm([]string{"m1"}, []string{"w1"})
	f.load("postgres", "m1", "w1")
	dir, share := t.TempDir(), t.TempDir()
	if err := os.Symlink(plainRestic(), filepath.Join(dir, "restic")); err != nil {
		t.Fatal(err)
	}
	f.do("m1", "node update --availability pause m1") // the guide's database begins on w1
	for _, b := range append(blocksOf(t, "docs/database.md"), blocksOf(t, "docs/backups.md")...) {
		if b.file != "" {
			writeFile(t, filepath.Join(dir, b.file), b.text)
			continue
		}
		b.text = fmt.Sprintf("export PATH=$PATH:%s RESTIC_CACHE_DIR=%[1]s/cache\n", dir) + strings.ReplaceAll(b.text, "/mnt/backups", share)
		f.typeBlock(dir, b)
		f.do("m1", "node update --availability active m1")
	}
	if got := f.do("m1", "exec shop_db.1 psql -U postgres -Atc", "select id from orders"); got != "1" {
		t.Errorf("the table has %q", got)
	}
	if _, err := os.Stat(filepath.Join(dir, "restored", "shop_data", "PG_VERSION")); err != nil {
		t.Error(err)
	}
}
