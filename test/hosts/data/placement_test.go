//go:build root

package data

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestDataStaysWithItsService follows one volume through drains, constraints and the loss of its node. w2 has
// userns-remap.
func TestDataStaysWithItsService(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Skep("machine", "create", "--daemon-arg=--userns-remap=default", "w2")
	f.Swarm([]string{"m1"}, []string{"w1", "w2"}, "--availability", "drain")
	f.Load("busybox", "w1", "w2")
	backups.AddShare(f, "m1")
	f.Step("moves", movesItsData)
	f.Step("lost node", waitsForItsData)
}

// oddFiles makes files of all kinds, and listFiles describes them.
const (
	oddFiles = `mkdir -p a/b; echo text >a/file; ln a/file a/b/hard; ln -s /etc/passwd a/link; mkfifo a/pipe; truncate -s 32M sparse
		echo end >>sparse; chown -h 1234:5678 a/file a/link; chmod 4750 a/file; chmod 1777 a/b; setfattr -n user.note -v kept a/file
		setfattr -n trusted.note -v kept a; touch -h -d '2001-02-03 04:05:06.789' a/file a/link a/b a; chown 70:70 .; chmod 750 .`
	listFiles = `find . -printf '%p %y %m %U:%G %T@ %n %l\n' | sort; getfattr -hRd -m - a; cat a/b/hard; tail -c4 sparse; [ $(du -k sparse | cut -f1) -lt 999 ]`
)

func deployShop(f *fleet.Fleet, flag string) {
	f.T.Helper()
	file := filepath.Join(f.T.TempDir(), "stack.yml")
	fleet.WriteFile(f.T, file, `services: {db: {image: busybox, command: [sleep, "1000000"], init: true, volumes: ["data:/data", "log:/log"],
  deploy: {labels: {skep.backup: "@yearly"}, update_config: {monitor: 100ms}}}}
volumes: {data: , log: }`)
	f.Do("m1", "stack deploy "+flag+" --resolve-image never -c "+file+" shop")
}

func movesItsData(f *fleet.Fleet) {
	f.Do("m1", "swarm update --keep-data")
	f.Do("m1", "node update --availability pause w2")
	deployShop(f, "--detach=false")
	f.Do("m1", "node update --availability active w2")
	want := f.Inside("w1", "set -e; cd "+volumeDir(f, "w1", "shop_data")+"; "+oddFiles+"; "+listFiles)
	arrived := func(node string) {
		f.T.Helper()
		await.TaskOn(f, "m1", "shop_db", node)
		if got := f.Inside(node, "set -e; cd "+volumeDir(f, node, "shop_data")+"; "+listFiles); got != want {
			f.T.Fatalf("on %s:\n%s\nwant:\n%s", node, got, want)
		}
		if got := f.Do("m1", "exec shop_db.1 stat -c %u:%g /data/a/file"); got != "1234:5678" {
			f.T.Errorf("on %s the task sees the owner %s", node, got)
		}
		f.Eventually("the source is deleted", func() string {
			return f.Do(other(node, "w1", "w2"), "volume ls -q --filter name=^shop_(data|log)$")
		})
	}
	f.Do("m1", "node update --availability drain --wait w1")
	arrived("w2")

	// Without another node the task runs on, and the move follows when there is one.
	f.Do("m1", "service update --detach --constraint-add node.hostname==w1 shop_db")
	await.Warning(f, "m1", true, "service shop_db: its volumes shop_data, shop_log cannot be moved", "no suitable node")
	await.TaskOn(f, "m1", "shop_db", "w2")
	f.Do("m1", "node update --availability active w1")
	arrived("w1")
	f.Refused(1, "scheduling constraints not satisfied", "m1", "volume move shop_data w2")

	f.Do("m1", "stack rm --detach=false shop")
	createIdle(f, "m1", "ballast", "--constraint node.hostname==w1")
	deployShop(f, "--detach=false")
	await.TaskOn(f, "m1", "shop_db", "w1")

	f.Do("w1", "run -d --name reader -v shop_log:/log busybox sleep 1000000")
	f.Refused(1, "is in use by the container", "m1", "volume move shop_data w2")
	await.TaskOn(f, "m1", "shop_db", "w1")
	f.Do("w1", "rm -f reader")
	f.Do("m1", "volume move --detach shop_log w2")
	await.TaskOn(f, "m1", "shop_db", "w2")
	if r := f.Try("w1", "run --rm -v shop_data:/data busybox ls /data/a"); r.Exit == 0 {
		f.T.Error("the source can be used after the move")
	} else if !strings.Contains(r.Err, "has moved to node w2") { // it was deleted already, so this has made a new one
		f.Do("w1", "volume rm shop_data")
	}
	arrived("w2")

	f.Do("m1", "backup run shop_db")
	f.Inside("w2", "rm -r "+volumeDir(f, "w2", "shop_data")+"/a")
	f.Do("m1", "backup restore --node w1 shop_db")
	arrived("w1")
}

func waitsForItsData(f *fleet.Fleet) {
	f.Do("m1", "exec shop_db.1 sh -c", "echo newer >/data/late")
	f.Skep("machine", "kill", "w1")
	waitsWith(f, "m1", "shop_db", "is on node w1, which is down", "skep node recover w1", "volume move --empty")
	f.Do("m1", "stack rm shop") // the task that waits must not be placed on its way out
	deployShop(f, "--detach=true")
	waitsWith(f, "m1", "shop_db", "is on node w1, which is down")
	if made := f.Do("w2", "volume ls -q --filter name=^shop_data$"); made != "" {
		f.T.Errorf("w2 has got an empty volume %s", made)
	}
	f.Refused(1, "node w1 is down", "m1", "backup run shop_db")
	await.Warning(f, "m1", true, "service shop_db: its backup of", "node w1 is down")
	f.Do("m1", "backup restore shop_db")
	await.TaskOn(f, "m1", "shop_db", "w2")
	f.Do("m1", "exec shop_db.1 sh -c", "[ -e /data/a/file ] && [ ! -e /data/late ]")

	f.Skep("machine", "start", "w1")
	f.Eventually("the old copy is set aside", func() string { return f.Do("w1", "volume ls -q --filter name=^shop_data$") })
	aside := f.Do("w1", "volume ls -q --filter name=^shop_data.replaced")
	f.Eventually("the swarm knows of it", func() string {
		if out := f.Do("m1", "volume ls --nodes"); !strings.Contains(out, aside) {
			return out
		}
		return ""
	})
	f.Do("m1", "volume move --existing "+aside+" w1")
	f.Do("m1", "exec shop_db.1 grep -q newer /data/late")
	f.Do("m1", "volume move shop_data w2")
	old := strings.Fields(f.Do("w2", "volume ls -q --filter name=^shop_data.replaced"))[0]
	f.Refused(1, "volume is in use", "m1", "volume rm --node w2 shop_log")
	f.Do("m1", "volume rm --node w2 "+old)
	f.Refused(1, "no such volume", "w2", "volume inspect "+old)

	// A host that is removed and joins again has another id.
	f.Do("w2", "swarm leave")
	f.Do("m1", "node rm --force w2")
	waitsWith(f, "m1", "shop_db", "is on node w2, which has left the swarm")
	f.Do("w2", "swarm join --advertise-addr eth0 --token "+f.Do("m1", "swarm join-token -q worker")+" "+f.IP("m1")+":2377")
	await.TaskOn(f, "m1", "shop_db", "w2")
	f.Do("m1", "exec shop_db.1 cat /data/a/file")

	f.Skep("machine", "kill", "w2")
	waitsWith(f, "m1", "shop_db", "which is down")
	f.Do("m1", "volume move --empty shop_data w1")
	if got := f.Do("m1", "exec shop_db.1 ls /data /log"); got != "/data:\n\n/log:" {
		f.T.Errorf("the volumes have %q", got)
	}
}
