package hosts

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// TestKeptDataIsNeverLeftOut takes services through the mistakes that would start them without their data.
func TestKeptDataIsNeverLeftOut(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1", "w2")
	f.swarm([]string{"m1"}, []string{"w1", "w2"}, "--availability", "drain")
	f.load("busybox", "w1", "w2")
	f.addShare("m1")
	for _, part := range []struct {
		name string
		run  func(*fleet)
	}{
		{"vanished volume", waitsForAVanishedVolume}, {"anonymous volumes", keepsAnonymousVolumes}, {"directories", staysWithItsDirectory},
		{"shared volume", followsAKeptVolume}, {"renamed stack", renamesItsVolume}, {"removed node", guardsBackupsAfterNodeRemoval},
	} {
		if !t.Run(part.name, func(t *testing.T) { part.run(f.in(t)) }) {
			return
		}
	}
}

// listedVolume waits until the swarm lists a volume that matches, and returns it.
func (f *fleet) listedVolume(what string, matches func(cluster.NodeVolume) bool) (volume cluster.NodeVolume) {
	f.t.Helper()
	f.eventually("the swarm lists "+what, func() string {
		all := getList[cluster.NodeVolume](f, "m1", "/skep/volumes")
		if i := slices.IndexFunc(all, matches); i >= 0 {
			volume = all[i]
			return ""
		}
		return fmt.Sprintf("%+v", all)
	})
	return volume
}

// hasText waits until the first task of a service has a text in a file.
func (f *fleet) hasText(service, file, want string) {
	f.t.Helper()
	f.running("m1", service, 1)
	if got := f.do("m1", "exec "+service+".1 cat "+file); got != want {
		f.t.Fatalf("%s of %s has %q, want %q", file, service, got, want)
	}
}

// stopService scales a service to 0, and waits until its containers are gone from a node.
func (f *fleet) stopService(service, node string) {
	f.t.Helper()
	f.do("m1", "service scale --detach "+service+"=0")
	f.eventually("the containers are removed", func() string { return f.do(node, "ps -aq --filter name="+service) })
}

func waitsForAVanishedVolume(f *fleet) {
	node := f.createIdle("m1", "db", "--keep-data --backup @yearly --mount src=data,dst=/data")
	f.do("m1", "exec db.1 sh -c", "echo first >/data/file")
	f.do("m1", "backup run db")
	id := f.listedVolume("data", func(v cluster.NodeVolume) bool { return v.Name == "data" && v.Kept }).ID
	dir := filepath.Dir(f.volumeDir(node, "data"))
	f.inside(node, "grep -q "+id+" "+dir+"/volume.json")
	f.stopService("db", node)
	f.do(node, "volume prune -af")
	f.inside(node, "mv "+dir+" "+f.data(node)+"/unmounted")
	f.do("m1", "service scale --detach db=1")
	f.waitsWith("m1", "db", "its volume data is missing on node "+node, "skep backup restore", "volume move --empty")
	f.warns("m1", true, "service db: its volume data is missing")
	f.refused(1, "missing", "m1", "backup run db")
	f.do(node, "volume create data")
	f.waitsWith("m1", "db", "has been replaced by another one", "volume move --existing data "+node)
	f.do(node, "volume rm data")
	f.inside(node, "mv "+f.data(node)+"/unmounted "+dir)
	f.runsOn("m1", "db", node)
	f.hasText("db", "/data/file", "first")

	before := f.running("m1", "db", 1)[0]
	f.skep("machine", "partition", node)
	f.waitsWith("m1", "db", "which is down")
	f.skep("machine", "heal", node)
	f.runsOn("m1", "db", node)
	if after := f.running("m1", "db", 1)[0]; after.id != before.id {
		f.t.Errorf("a short outage has replaced the task %s by %s", before.id, after.id)
	}

	f.stopService("db", node)
	f.do(node, "volume rm data")
	f.do("m1", "service scale --detach db=1")
	f.running("m1", "db", 1)
	f.listedVolume("a new volume", func(v cluster.NodeVolume) bool { return v.Name == "data" && v.Kept && v.ID != id })
	f.do("m1", "service rm db")
}

func keepsAnonymousVolumes(f *fleet) {
	for _, node := range []string{"w1", "w2"} {
		f.do(node, "create --name plain busybox")
		f.do(node, "commit --change", "VOLUME /data/db", "plain", "with-volume")
	}
	const rest = " --quiet --no-resolve-image --init --update-monitor 100ms --mount src=outer,dst=/data --mount type=volume,dst=/cache with-volume sleep 1000000"
	f.do("m1", "service create --name old"+rest)
	node := f.running("m1", "old", 1)[0].node
	f.do("m1", "exec old.1 sh -c", "echo rows >/data/db/file; echo cached >/cache/file")
	check := func(service string) {
		f.t.Helper()
		f.hasText(service, "/data/db/file", "rows")
		f.hasText(service, "/cache/file", "cached")
	}
	f.do("m1", "service update --quiet --keep-data --backup @yearly --update-order start-first --env-add A=1 old")
	check("old")
	f.do("m1", "backup run old")
	f.do("m1", "node update --availability drain --wait "+node)
	f.do("m1", "node update --availability active "+node)
	f.runsOn("m1", "old", other(node, "w1", "w2"))
	check("old")
	f.do("m1", "service rm old")
	f.do("m1", "service create --name new --keep-data --backup @yearly"+rest)
	check("new")
	f.do("m1", "exec new.1 rm /data/db/file /cache/file")
	f.do("m1", "backup restore new")
	check("new")
	f.do("m1", "service rm new")
}

func staysWithItsDirectory(f *fleet) {
	_, key := f.startSFTP("m1")
	for _, node := range []string{"w1", "w2"} {
		f.inside(node, fmt.Sprintf("set -e; mkdir %[1]s/files; mount -t tmpfs tmpfs /mnt; mkdir /mnt/files /mnt/share; mount --bind %[1]s/files /mnt/files; "+
			"sshfs -F /dev/null -p 2222 -o allow_other,IdentityFile=%s,StrictHostKeyChecking=no,UserKnownHostsFile=/dev/null root@%s:%s /mnt/share "+
			"</dev/null >/run/sshfs.log 2>&1", f.data(node), key, f.ip("m1"), f.t.TempDir()))
	}
	const labels = "--keep-data -l com.docker.stack.namespace=app --mount type=bind,dst=/files,src=/mnt/"
	node := f.createIdle("m1", "app_db", labels+"files --backup @yearly --mount src=app_data,dst=/data")
	f.do("m1", "service create --detach --name app_worker "+labels+"files"+volumeHolder)
	f.runsOn("m1", "app_worker", node)
	f.do("m1", "service rm app_worker")
	f.do("m1", "service create --detach --name shared --constraint node.hostname=="+node+" "+labels+"share"+volumeHolder)
	f.runsOn("m1", "shared", node)
	f.do("m1", "service update --detach --constraint-rm node.hostname=="+node+" shared")
	f.do("m1", "exec app_db.1 sh -c", "echo rows >/data/file")
	if r := f.try("m1", "backup run app_db"); !strings.Contains(r.out+r.err, "/mnt/files") {
		f.t.Errorf("the backup does not name the directory: %+v", r)
	}
	tie := f.listedVolume("the directory", func(v cluster.NodeVolume) bool { return v.Directory == "/mnt/files" && v.OnDrain != "" })
	if r := f.try("m1", "node update --availability drain "+node); !strings.Contains(r.err, "app_db stays on "+node) {
		f.t.Errorf("the drain said: %s", r.err)
	}
	to := other(node, "w1", "w2")
	f.warns("m1", true, "writes to the directory /mnt/files of node "+node, "volume move --existing "+tie.Name+" "+to)
	f.runsOn("m1", "shared", to)
	f.runsOn("m1", "app_db", node)
	f.do("m1", "volume move --existing "+tie.Name+" "+to)
	f.runsOn("m1", "app_db", to)
	f.hasText("app_db", "/data/file", "rows")
	f.do("m1", "node update --availability active "+node)
	f.do("m1", "service rm app_db shared")
}

func followsAKeptVolume(f *fleet) {
	node := f.createIdle("m1", "app", "--keep-data --mount src=up,dst=/up")
	f.do("m1", "exec app.1 sh -c", "echo photo >/up/file")
	f.do("m1", "service create --detach --name cron --mount src=up,dst=/uploads"+volumeHolder)
	f.runsOn("m1", "cron", node)
	f.do("m1", "node update --availability drain --wait "+node)
	f.do("m1", "node update --availability active "+node)
	for _, t := range f.tasks("m1", "cron") {
		if t.node != node && !strings.HasPrefix(t.state, "Running") && t.node != "" {
			f.t.Errorf("a task has run before the volume was there: %+v", t)
		}
	}
	f.hasText("cron", "/uploads/file", "photo")
	if r := f.try("m1", "service scale --detach app=2"); !strings.Contains(r.err, "replicas write to the volume up at the same time") {
		f.t.Errorf("the second replica got no warning: %+v", r)
	}
	f.warns("m1", true, "service app: its replicas write to the volume up")
	f.do("m1", "service update --detach --share-data app")
	f.warns("m1", false, "its replicas write")
	f.do("m1", "service rm app cron")
}

func renamesItsVolume(f *fleet) {
	file := filepath.Join(f.t.TempDir(), "stack.yml")
	deploy := func(service, stack string) result {
		writeFile(f.t, file, `services: {`+service+`: {image: busybox, command: [sleep, "1000000"], init: true, volumes: ["data:/data"],
  deploy: {labels: {skep.keep-data: "true", skep.backup: "@yearly"}, update_config: {monitor: 100ms}}}}
volumes: {data: }`)
		return f.try("m1", "stack deploy --detach=false --resolve-image never -c "+file+" "+stack)
	}
	deploy("db", "shop")
	f.do("m1", "exec shop_db.1 sh -c", "echo orders >/data/file")
	f.do("m1", "backup run shop_db")
	if r := deploy("pg", "shop"); r.exit != 1 || !strings.Contains(r.err, "deploy with --prune") {
		f.t.Fatalf("a second server on the volume is not refused: %+v", r)
	}
	f.do("m1", "stack rm --detach=false shop")
	if r := deploy("db", "store"); !strings.Contains(r.out+r.err, "skep volume rename shop_data store_data") {
		f.t.Fatalf("the deploy does not name the data: %+v", r)
	}
	f.do("m1", "volume rename shop_data store_data")
	f.hasText("store_db", "/data/file", "orders")
	f.do("m1", "exec store_db.1 rm /data/file")
	f.do("m1", "backup restore store_db")
	f.hasText("store_db", "/data/file", "orders")
	f.do("m1", "stack rm store")
}

func guardsBackupsAfterNodeRemoval(f *fleet) {
	node := f.createIdle("m1", "loose", "--backup @yearly --mount src=loose,dst=/data")
	f.do("m1", "exec loose.1 sh -c", "echo rows >/data/file")
	f.do("m1", "backup run loose")
	f.skep("machine", "kill", node)
	f.warns("m1", true, "service loose: it runs on node "+other(node, "w1", "w2")+" without the data")
	f.do("m1", "node rm --force "+node)
	f.listedVolume("the removed node's copy", func(v cluster.NodeVolume) bool { return v.Name == "loose" && v.Note == "node was removed" })
	f.refused(1, "has left data behind on node "+node, "m1", "backup run loose")
	if r := f.try("m1", "backup restore loose"); r.exit != 0 || strings.Contains(r.out, "The former data on") {
		f.t.Errorf("the restore: %+v", r)
	}
	f.hasText("loose", "/data/file", "rows")
	f.do("m1", "backup run loose")
}

// TestOrdinaryCommandsKeepEveryRow runs ordinary commands in a random order against PostgreSQL, while clients write. With
// SKEP_LONG=1 it plays five orders. SKEP_SEED replays a run.
func TestOrdinaryCommandsKeepEveryRow(t *testing.T) {
	t.Parallel()
	seed, err := strconv.ParseUint(os.Getenv("SKEP_SEED"), 10, 64)
	if err != nil {
		seed = uint64(time.Now().UnixNano())
	}
	f := newFleet(t, "m1", "w1", "w2", "staging")
	f.swarm([]string{"m1"}, []string{"w1", "w2"}, "--availability", "drain")
	f.load("postgres", "w1", "w2")
	u := &databaseUser{f: f, db: databases[0], share: f.addShare("m1")}
	f.do("m1", "swarm update --keep-data")
	u.create()
	u.db.query(f, "create table entries (n integer primary key, filler text); create table total (amount bigint); insert into total values (0);")
	u.writer = &rowWriter{db: u.db, f: f}
	for round := range uint64(map[bool]int{true: 1, false: 5}[os.Getenv("SKEP_LONG") == ""]) {
		commands := []func(){u.updateAndRollBack, u.prune, u.rename, u.drain, u.reboot, u.rejoin, u.restore, u.secondSwarm}
		order := rand.New(rand.NewPCG(seed+round, 0)).Perm(len(commands))
		t.Logf("SKEP_SEED=%d: %v", seed+round, order)
		for _, i := range order {
			u.stop = u.writer.start()
			u.writer.awaitRows()
			commands[i]()
			u.stop()
			u.db.verify(f, u.writer.acknowledged)
		}
	}
	t.Logf("%d rows were acknowledged and kept", len(u.writer.acknowledged))
}

// databaseUser has the commands of TestOrdinaryCommandsKeepEveryRow.
type databaseUser struct {
	f      *fleet
	db     database
	share  string
	writer *rowWriter
	stop   func() // ends the writes
}

func (u *databaseUser) create() {
	u.f.do("m1", "service create --detach --no-resolve-image --backup @yearly --backup-keep last=1 --update-monitor 100ms --rollback-monitor 100ms "+
		"--update-order start-first --rollback-order start-first --restart-delay 100ms --stop-signal INT --name "+u.db.name+" "+u.db.create)
}

func (u *databaseUser) node() string { return u.f.running("m1", u.db.name, 1)[0].node }

func (u *databaseUser) updateAndRollBack() {
	for _, command := range []string{"update --env-add AT=" + strconv.Itoa(len(u.writer.awaitRows())), "rollback"} {
		if r := u.f.try("m1", "service "+command+" --quiet "+u.db.name); r.exit != 0 || !strings.Contains(r.err, "skep.share-data") {
			u.f.t.Fatalf("service %s does not say that it stops first: %+v", command, r)
		}
		u.writer.awaitRows()
	}
}

func (u *databaseUser) prune() {
	node := u.node()
	u.f.stopService(u.db.name, node)
	u.f.do(node, "volume prune -af")
	u.f.do("m1", "service scale --detach "+u.db.name+"=1")
}

func (u *databaseUser) rename() {
	u.f.do("m1", "service rm "+u.db.name)
	u.stop()
	u.db.name += "x"
	u.writer.db = u.db
	u.create()
}

func (u *databaseUser) drain() {
	node := u.node()
	u.f.do("m1", "node update --availability drain --wait "+node)
	u.f.do("m1", "node update --availability active "+node)
}

func (u *databaseUser) reboot() {
	node := u.node()
	u.f.skep("machine", "kill", node)
	u.f.skep("machine", "start", node)
}

func (u *databaseUser) rejoin() {
	node := u.node()
	former := u.f.do("m1", "node inspect --format {{.ID}} "+node)
	u.f.do(node, "swarm leave")
	u.f.do(node, "swarm join --advertise-addr eth0 --token "+u.f.do("m1", "swarm join-token -q worker")+" "+u.f.ip("m1")+":2377")
	u.f.do("m1", "node rm --force "+former)
}

// restore names the loss: the rows since the backup are given up.
func (u *databaseUser) restore() {
	before := u.writer.awaitRows()
	u.f.do("m1", "backup run "+u.db.name)
	u.f.do("m1", "backup prune")
	u.stop()
	u.f.do("m1", "backup restore "+u.db.name)
	u.writer.acknowledged = before
}

// secondSwarm has staging try to back up a service of the same name to the target, and then restores production.
func (u *databaseUser) secondSwarm() {
	before := u.writer.awaitRows()
	u.f.do("m1", "backup run "+u.db.name)
	u.f.load("busybox", "staging")
	u.f.do("staging", "swarm init --advertise-addr eth0")
	u.f.do("staging", "backup target add"+u.f.passphraseFlag()+" share "+u.share)
	u.f.createIdle("staging", u.db.name, "--backup @yearly --mount src=postgres,dst=/data")
	u.f.refused(1, "share", "staging", "backup run "+u.db.name)
	u.f.do("staging", "swarm leave --force")
	u.f.do("m1", "backup check --quick")
	u.stop()
	u.f.do("m1", "backup restore "+u.db.name)
	u.writer.acknowledged = before
}
