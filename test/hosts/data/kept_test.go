//go:build root

package data

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestKeptDataIsNeverLeftOut takes services through the mistakes that would start them without their data. Its
// last parts are the backups that need a node other than the leader.
func TestKeptDataIsNeverLeftOut(t *testing.T) {
	fleet.ParallelLong(t)
	f := fleet.New(t, "m1", "w1", "w2")
	f.Swarm([]string{"m1"}, []string{"w1", "w2"}, "--availability", "drain")
	f.Load("busybox", "w1", "w2")
	backups.AddShare(f, "m1")
	for _, part := range []struct {
		name string
		run  func(*fleet.Fleet)
	}{
		{"vanished volume", waitsForAVanishedVolume}, {"anonymous volumes", keepsAnonymousVolumes}, {"directories", staysWithItsDirectory},
		{"shared volume", followsAKeptVolume}, {"renamed stack", renamesItsVolume},
		{"dump on a worker", checksDumpsLikeExec}, {"drain in a backup", followsADrain},
	} {
		if !t.Run(part.name, func(t *testing.T) { part.run(f.In(t)) }) {
			return
		}
	}
}

// listedVolume waits until the swarm lists a volume that matches, and returns it.
func listedVolume(f *fleet.Fleet, what string, matches func(skepapi.NodeVolume) bool) (volume skepapi.NodeVolume) {
	f.T.Helper()
	f.Eventually("the swarm lists "+what, func() string {
		all := apiclient.List[skepapi.NodeVolume](f, "m1", "/skep/volumes")
		if i := slices.IndexFunc(all, matches); i >= 0 {
			volume = all[i]
			return ""
		}
		return fmt.Sprintf("%+v", all)
	})
	return volume
}

// hasText waits until the first task of a service has a text in a file.
func hasText(f *fleet.Fleet, service, file, want string) {
	f.T.Helper()
	f.Running("m1", service, 1)
	if got := f.Do("m1", "exec "+service+".1 cat "+file); got != want {
		f.T.Fatalf("%s of %s has %q, want %q", file, service, got, want)
	}
}

// stopService scales a service to 0, and waits until its containers are gone from a node.
func stopService(f *fleet.Fleet, service, node string) {
	f.T.Helper()
	f.Do("m1", "service scale --detach "+service+"=0")
	f.Eventually("the containers are removed", func() string { return f.Do(node, "ps -aq --filter name="+service) })
}

func waitsForAVanishedVolume(f *fleet.Fleet) {
	node := createIdle(f, "m1", "db", "--keep-data --backup @yearly --mount src=data,dst=/data")
	f.Do("m1", "exec db.1 sh -c", "echo first >/data/file")
	f.Do("m1", "backup run db")
	id := listedVolume(f, "data", func(v skepapi.NodeVolume) bool { return v.Name == "data" && v.Kept }).ID
	dir := filepath.Dir(volumeDir(f, node, "data"))
	f.Inside(node, "grep -q "+id+" "+dir+"/volume.json")
	stopService(f, "db", node)
	f.Do(node, "volume prune -af")
	f.Inside(node, "mv "+dir+" "+f.DataRoot(node)+"/unmounted")
	f.Do("m1", "service scale --detach db=1")
	waitsWith(f, "m1", "db", "its volume data is missing on node "+node, "skep backup restore", "volume move --empty")
	await.Warning(f, "m1", true, "service db: its volume data is missing")
	f.Refused(1, "missing", "m1", "backup run db")
	f.Do(node, "volume create data")
	waitsWith(f, "m1", "db", "has been replaced by another one", "volume move --existing data "+node)
	f.Do(node, "volume rm data")
	f.Inside(node, "mv "+f.DataRoot(node)+"/unmounted "+dir)
	await.TaskOn(f, "m1", "db", node)
	hasText(f, "db", "/data/file", "first")

	before := f.Running("m1", "db", 1)[0]
	f.Skep("machine", "partition", node)
	waitsWith(f, "m1", "db", "which is down")
	f.Skep("machine", "heal", node)
	await.TaskOn(f, "m1", "db", node)
	if after := f.Running("m1", "db", 1)[0]; after.ID != before.ID {
		f.T.Errorf("a short outage has replaced the task %s by %s", before.ID, after.ID)
	}

	stopService(f, "db", node)
	f.Do(node, "volume rm data")
	f.Do("m1", "service scale --detach db=1")
	f.Running("m1", "db", 1)
	listedVolume(f, "a new volume", func(v skepapi.NodeVolume) bool { return v.Name == "data" && v.Kept && v.ID != id })
	f.Do("m1", "service rm db")
}

func keepsAnonymousVolumes(f *fleet.Fleet) {
	for _, node := range []string{"w1", "w2"} {
		f.Do(node, "create --name plain busybox")
		f.Do(node, "commit --change", "VOLUME /data/db", "plain", "with-volume")
	}
	const rest = " --quiet --no-resolve-image --init --update-monitor 100ms --mount src=outer,dst=/data --mount type=volume,dst=/cache with-volume sleep 1000000"
	f.Do("m1", "service create --name old"+rest)
	node := f.Running("m1", "old", 1)[0].Node
	f.Do("m1", "exec old.1 sh -c", "echo rows >/data/db/file; echo cached >/cache/file")
	check := func(service string) {
		f.T.Helper()
		hasText(f, service, "/data/db/file", "rows")
		hasText(f, service, "/cache/file", "cached")
	}
	f.Do("m1", "service update --quiet --keep-data --backup @yearly --update-order start-first --env-add A=1 old")
	check("old")
	f.Do("m1", "backup run old")
	f.Do("m1", "node update --availability drain --wait "+node)
	f.Do("m1", "node update --availability active "+node)
	await.TaskOn(f, "m1", "old", other(node, "w1", "w2"))
	check("old")
	f.Do("m1", "service rm old")
	f.Do("m1", "service create --name new --keep-data --backup @yearly"+rest)
	check("new")
	f.Do("m1", "exec new.1 rm /data/db/file /cache/file")
	f.Do("m1", "backup restore new")
	check("new")
	f.Do("m1", "service rm new")
}

func staysWithItsDirectory(f *fleet.Fleet) {
	_, key := backups.StartSFTP(f, "m1")
	for _, node := range []string{"w1", "w2"} {
		f.Inside(node, fmt.Sprintf("set -e; mkdir %[1]s/files; mount -t tmpfs tmpfs /mnt; mkdir /mnt/files /mnt/share; mount --bind %[1]s/files /mnt/files; "+
			"sshfs -F /dev/null -p 2222 -o allow_other,IdentityFile=%s,StrictHostKeyChecking=no,UserKnownHostsFile=/dev/null root@%s:%s /mnt/share "+
			"</dev/null >/run/sshfs.log 2>&1", f.DataRoot(node), key, f.IP("m1"), f.T.TempDir()))
	}
	const labels = "--keep-data -l com.docker.stack.namespace=app --mount type=bind,dst=/files,src=/mnt/"
	node := createIdle(f, "m1", "app_db", labels+"files --backup @yearly --mount src=app_data,dst=/data")
	f.Do("m1", "service create --detach --name app_worker "+labels+"files"+volumeHolder)
	await.TaskOn(f, "m1", "app_worker", node)
	f.Do("m1", "service rm app_worker")
	f.Do("m1", "service create --detach --name shared --constraint node.hostname=="+node+" "+labels+"share"+volumeHolder)
	await.TaskOn(f, "m1", "shared", node)
	f.Do("m1", "service update --detach --constraint-rm node.hostname=="+node+" shared")
	f.Do("m1", "exec app_db.1 sh -c", "echo rows >/data/file")
	if r := f.Try("m1", "backup run app_db"); !strings.Contains(r.Out+r.Err, "/mnt/files") {
		f.T.Errorf("the backup does not name the directory: %+v", r)
	}
	tie := listedVolume(f, "the directory", func(v skepapi.NodeVolume) bool { return v.Directory == "/mnt/files" && v.OnDrain != "" })
	if r := f.Try("m1", "node update --availability drain "+node); !strings.Contains(r.Err, "app_db stays on "+node) {
		f.T.Errorf("the drain said: %s", r.Err)
	}
	to := other(node, "w1", "w2")
	await.Warning(f, "m1", true, "writes to the directory /mnt/files of node "+node, "volume move --existing "+tie.Name+" "+to)
	await.TaskOn(f, "m1", "shared", to)
	await.TaskOn(f, "m1", "app_db", node)
	f.Do("m1", "volume move --existing "+tie.Name+" "+to)
	await.TaskOn(f, "m1", "app_db", to)
	hasText(f, "app_db", "/data/file", "rows")
	f.Do("m1", "node update --availability active "+node)
	f.Do("m1", "service rm app_db shared")
}

func followsAKeptVolume(f *fleet.Fleet) {
	node := createIdle(f, "m1", "app", "--keep-data --mount src=up,dst=/up")
	f.Do("m1", "exec app.1 sh -c", "echo photo >/up/file")
	f.Do("m1", "service create --detach --name cron --mount src=up,dst=/uploads"+volumeHolder)
	await.TaskOn(f, "m1", "cron", node)
	f.Do("m1", "node update --availability drain --wait "+node)
	f.Do("m1", "node update --availability active "+node)
	for _, t := range f.Tasks("m1", "cron") {
		if t.Node != node && !strings.HasPrefix(t.State, "Running") && t.Node != "" {
			f.T.Errorf("a task has run before the volume was there: %+v", t)
		}
	}
	hasText(f, "cron", "/uploads/file", "photo")
	if r := f.Try("m1", "service scale --detach app=2"); !strings.Contains(r.Err, "replicas write to the volume up at the same time") {
		f.T.Errorf("the second replica got no warning: %+v", r)
	}
	await.Warning(f, "m1", true, "service app: its replicas write to the volume up")
	f.Do("m1", "service update --detach --share-data app")
	await.Warning(f, "m1", false, "its replicas write")
	f.Do("m1", "service rm app cron")
}

func renamesItsVolume(f *fleet.Fleet) {
	file := filepath.Join(f.T.TempDir(), "stack.yml")
	deploy := func(service, stack string) fleet.Result {
		fleet.WriteFile(f.T, file, `services: {`+service+`: {image: busybox, command: [sleep, "1000000"], init: true, volumes: ["data:/data"],
  deploy: {labels: {skep.keep-data: "true", skep.backup: "@yearly"}, update_config: {monitor: 100ms}}}}
volumes: {data: }`)
		return f.Try("m1", "stack deploy --detach=false --resolve-image never -c "+file+" "+stack)
	}
	deploy("db", "shop")
	f.Do("m1", "exec shop_db.1 sh -c", "echo orders >/data/file")
	f.Do("m1", "backup run shop_db")
	if r := deploy("pg", "shop"); r.Exit != 1 || !strings.Contains(r.Err, "deploy with --prune") {
		f.T.Fatalf("a second server on the volume is not refused: %+v", r)
	}
	f.Do("m1", "stack rm --detach=false shop")
	if r := deploy("db", "store"); !strings.Contains(r.Out+r.Err, "skep volume rename shop_data store_data") {
		f.T.Fatalf("the deploy does not name the data: %+v", r)
	}
	f.Do("m1", "volume rename shop_data store_data")
	hasText(f, "store_db", "/data/file", "orders")
	f.Do("m1", "exec store_db.1 rm /data/file")
	f.Do("m1", "backup restore store_db")
	hasText(f, "store_db", "/data/file", "orders")
	f.Do("m1", "stack rm store")
}

// TestOrdinaryCommandsKeepEveryRow runs ordinary commands in a random order against PostgreSQL, while clients write. It
// plays five orders. SKEP_SEED replays a run.
func TestOrdinaryCommandsKeepEveryRow(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	seed := testenv.Seed(t)
	f := fleet.New(t, "m1", "w1", "w2", "staging")
	f.Swarm([]string{"m1"}, []string{"w1", "w2"}, "--availability", "drain")
	f.Load("postgres", "w1", "w2")
	u := &databaseUser{f: f, db: databases[0], share: backups.AddShare(f, "m1")}
	f.Do("m1", "swarm update --keep-data")
	u.create()
	u.db.query(f, "create table entries (n integer primary key, filler text); create table total (amount bigint); insert into total values (0);")
	u.writer = &rowWriter{db: u.db, f: f}
	for round := range uint64(5) {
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
	f      *fleet.Fleet
	db     database
	share  string
	writer *rowWriter
	stop   func() // ends the writes
}

func (u *databaseUser) create() {
	u.f.Do("m1", "service create --detach --no-resolve-image --backup @yearly --backup-keep last=1 --update-monitor 100ms --rollback-monitor 100ms "+
		"--update-order start-first --rollback-order start-first --restart-delay 100ms --stop-signal INT --name "+u.db.name+" "+u.db.create)
}

func (u *databaseUser) node() string { return u.f.Running("m1", u.db.name, 1)[0].Node }

func (u *databaseUser) updateAndRollBack() {
	for _, command := range []string{"update --env-add AT=" + strconv.Itoa(len(u.writer.awaitRows())), "rollback"} {
		if r := u.f.Try("m1", "service "+command+" --quiet "+u.db.name); r.Exit != 0 || !strings.Contains(r.Err, "skep.share-data") {
			u.f.T.Fatalf("service %s does not say that it stops first: %+v", command, r)
		}
		u.writer.awaitRows()
	}
}

func (u *databaseUser) prune() {
	node := u.node()
	stopService(u.f, u.db.name, node)
	u.f.Do(node, "volume prune -af")
	u.f.Do("m1", "service scale --detach "+u.db.name+"=1")
}

func (u *databaseUser) rename() {
	u.f.Do("m1", "service rm "+u.db.name)
	u.stop()
	u.db.name += "x"
	u.writer.db = u.db
	u.create()
}

func (u *databaseUser) drain() {
	node := u.node()
	u.f.Do("m1", "node update --availability drain --wait "+node)
	u.f.Do("m1", "node update --availability active "+node)
}

func (u *databaseUser) reboot() {
	node := u.node()
	u.f.Skep("machine", "kill", node)
	u.f.Skep("machine", "start", node)
}

func (u *databaseUser) rejoin() {
	node := u.node()
	former := u.f.Do("m1", "node inspect --format {{.ID}} "+node)
	u.f.Do(node, "swarm leave")
	u.f.Do(node, "swarm join --advertise-addr eth0 --token "+u.f.Do("m1", "swarm join-token -q worker")+" "+u.f.IP("m1")+":2377")
	u.f.Do("m1", "node rm --force "+former)
}

// restore names the loss: the rows since the backup are given up.
func (u *databaseUser) restore() {
	before := u.writer.awaitRows()
	u.f.Do("m1", "backup run "+u.db.name)
	u.writer.awaitRows()
	u.stop()
	u.f.Do("m1", "backup prune")
	u.f.Do("m1", "backup restore "+u.db.name)
	u.writer.acknowledged = before
}

// secondSwarm has staging try to back up a service of the same name to the target, and then restores production.
func (u *databaseUser) secondSwarm() {
	before := u.writer.awaitRows()
	u.f.Do("m1", "backup run "+u.db.name)
	u.writer.awaitRows()
	u.stop()
	u.f.Load("busybox", "staging")
	u.f.Do("staging", "swarm init --advertise-addr eth0")
	u.f.Do("staging", "backup target add"+backups.PassphraseFlag(u.f)+" share "+u.share)
	createIdle(u.f, "staging", u.db.name, "--backup @yearly --mount src=postgres,dst=/data")
	u.f.Refused(1, "share", "staging", "backup run "+u.db.name)
	u.f.Do("staging", "swarm leave --force")
	u.f.Do("m1", "backup check --quick")
	u.f.Do("m1", "backup restore "+u.db.name)
	u.writer.acknowledged = before
}
