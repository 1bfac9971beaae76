package scenarios

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// journal is the service db on a worker, whose volume data has a file of rows.
type journal struct{ *fleet.Fleet }

func withJournal(t *testing.T, names, flags string, scenario func(*testing.T, journal)) {
	inSwarm(t, names, func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "service create --name db --constraint node.role==worker --mount src=data,dst=/d "+flags+volumeHolder)
		scenario(t, journal{f})
	})
}

func (j journal) node() string { return j.Running("m1", "db", 1)[0].Node }

func (j journal) write(row string) { j.Do("m1", "exec db.1 sh -c", "echo "+row+" >>/d/rows") }

// writeAndWait writes a row, and waits for the next pass.
func (j journal) writeAndWait(row string) {
	j.write(row)
	time.Sleep(70 * time.Second)
}

func (j journal) has(rows ...string) {
	j.T.Helper()
	j.Running("m1", "db", 1)
	j.OutputIs(strings.Join(rows, "\n"), "m1", "exec db.1 cat /d/rows")
}

func (j journal) loss() skepapi.Loss {
	j.T.Helper()
	all := apiclient.List[skepapi.Loss](j.Fleet, "m1", "/skep/losses")
	if len(all) != 1 {
		j.T.Fatalf("the losses are %+v", all)
	}

	return all[0]
}

// lose cuts the power of the node with the volume, and returns its name.
func (j journal) lose() string {
	node := j.node()
	j.Skep("machine", "kill", node)
	j.Prints("m1", "service ps --no-trunc db", "skep node recover "+node)

	return node
}

// holders returns the machines that have files of a standby.
func (j journal) holders() (names []string) {
	dirs, _ := filepath.Glob(filepath.Join(j.Root, "*/volumes/.standby/volumes/*"))
	for _, dir := range dirs {
		name, _, _ := strings.Cut(strings.TrimPrefix(dir, j.Root+"/"), "/")
		names = append(names, name)
	}

	return names
}

func TestALostNodeIsRecoveredFromItsStandby(t *testing.T) {
	withJournal(t, "m1 w1 w2", "", func(t *testing.T, j journal) {
		j.writeAndWait("first")
		j.writeAndWait("second")
		if l := j.loss(); l.Source != cluster.FromStandby || l.Seconds > 61 {
			t.Errorf("the loss is %+v", l)
		}
		contains(t, j.Try("m1", "status").Out, "At risk", j.node()+": the last ", "its standby on")
		j.Refused(1, "is not down", "m1", "node recover --yes "+j.node())

		j.write("lost")
		lost := j.lose()
		contains(t, j.Try("m1", "status").Out, "skep node recover "+lost)
		j.Says("db (data): from its standby on", "m1", "node recover --dry-run "+lost)
		j.Refused(1, "use --yes", "m1", "node recover "+lost)
		j.Says("without what was written after", "m1", "node recover --yes "+lost)
		j.has("first", "second")

		j.Skep("machine", "start", lost)
		await.Warning(j.Fleet, "m1", true, "only the volume data.replaced-", "on node "+lost)
		aside := j.Do(lost, "volume ls -q")
		j.OutputIs("first\nsecond\nlost", lost, "run --rm -v "+aside+":/d busybox cat /d/rows")

		j.Skep("machine", "kill", lost)
		time.Sleep(3 * time.Minute)
		await.Warning(j.Fleet, "m1", true, "only the volume data.replaced-")
		j.Skep("machine", "start", lost)
		time.Sleep(time.Minute)

		j.Do("m1", "volume rm --node "+lost+" "+aside)
		await.Warning(j.Fleet, "m1", false, "only the volume")

		j.writeAndWait("third")
		j.Do("m1", "node recover --yes "+j.lose())
		j.has("first", "second", "third")
	})
}

func TestARebootAndANodeThatReturnsInTimeLoseNothing(t *testing.T) {
	withJournal(t, "m1 w1 w2", "", func(t *testing.T, j journal) {
		j.writeAndWait("first")
		j.write("last")

		lost := j.lose()
		time.Sleep(10 * time.Minute)
		j.Skep("machine", "start", lost)
		j.has("first", "last")
		j.Refused(1, "is not down", "m1", "node recover --yes "+lost)
	})
}

func TestANewLeaderKnowsTheAgeOfAStandbyThatHasNotChanged(t *testing.T) {
	inSwarm(t, "m1 m2 m3", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "node update --availability pause m2")
		f.Do("m1", "node update --availability pause m3")
		f.Do("m1", "service create --name db --mount src=data,dst=/d"+volumeHolder)
		f.Do("m1", "node update --availability active m2")
		journal{f}.write("row")
		time.Sleep(20 * time.Minute)

		f.Skep("machine", "kill", "m1")
		f.Prints("m3", "service ps --no-trunc db", "skep node recover m1")

		var l skepapi.Loss
		f.Eventually("the new leader has asked the nodes", func() string {
			if l = apiclient.List[skepapi.Loss](f, "m3", "/skep/losses")[0]; strings.Contains(l.Reason, "not yet heard") {
				return l.Reason
			}
			return ""
		})
		if l.Standby != "m2" || l.Seconds > 120 {
			t.Errorf("the loss is %+v", l)
		}

		f.Do("m3", "node recover --yes m1")
		f.OutputIs("row", "m3", "exec db.1 cat /d/rows")
	})
}

func TestARecoveryTakesABackupIfNoStandbyIsLeft(t *testing.T) {
	withJournal(t, "m1 w1 w2 w3", "", func(t *testing.T, j journal) {
		backups.AddShare(j.Fleet, "m1")
		j.writeAndWait("backed-up")
		j.writeAndWait("only-in-the-standby")

		holder := j.loss().Standby
		j.Skep("machine", "kill", holder, j.node())
		time.Sleep(time.Minute)
		lost := j.loss().Node
		j.Do("m1", "node rm --force "+lost)
		j.Says("from its backup", "m1", "node recover --yes "+lost)
		j.has("backed-up")

		// The standby has a row that no other copy has.
		j.Skep("machine", "start", holder)
		await.Warning(j.Fleet, "m1", true, "-standby on node "+holder)
		j.OutputIs("backed-up\nonly-in-the-standby", holder, "run --rm -v "+j.Do(holder, "volume ls -q")+":/d busybox cat /d/rows")
	})
}

func TestAfterARecoveryOnlyWhatHasLostWritesIsAProblemAndHasNoBackup(t *testing.T) {
	withJournal(t, "m1 w1 w2", "", func(t *testing.T, j journal) {
		backups.AddShare(j.Fleet, "m1")
		j.writeAndWait("first")
		time.Sleep(5 * time.Second)
		j.write("backed-up")
		j.Do("m1", "backup run db")
		j.write("lost")

		lost := j.lose()
		j.Says("from its backup", "m1", "node recover --yes "+lost)
		j.Prints("m1", "volume ls --nodes", "-standby")
		time.Sleep(time.Minute)
		await.Warning(j.Fleet, "m1", false, "only the volume")

		j.Do("m1", "backup run db")
		recovered := time.Now().Add(-time.Minute)
		j.Skep("machine", "start", lost)
		await.Warning(j.Fleet, "m1", true, "only the volume data.replaced-", "on node "+lost)
		for _, v := range apiclient.List[skepapi.NodeVolume](j.Fleet, "m1", "/skep/volumes") {
			if v.Name != "data" && v.LastBackup.After(recovered) {
				t.Errorf("%s is said to have the backup of its successor", v.Name)
			}
		}
	})
}

func TestWithoutACopyNothingIsRecovered(t *testing.T) {
	withJournal(t, "m1 w1 w2", "--label skep.standby=false", func(t *testing.T, j journal) {
		j.writeAndWait("row")
		contains(t, j.Try("m1", "status").Out, j.node()+": all of data")
		if holders := j.holders(); len(holders) > 0 {
			t.Errorf("%v have a standby", holders)
		}

		j.Refused(1, "not all volumes", "m1", "node recover --yes "+j.lose())
	})
}

func TestAStandbyGoesWhereItsServiceMayRunAndHasRoom(t *testing.T) {
	withJournal(t, "m1 w1 w2 w3", "", func(t *testing.T, j journal) {
		j.writeAndWait("row")
		first := j.loss().Standby

		j.Simulation().FillDisk(first, 81)
		j.writeAndWait("more")
		time.Sleep(2 * time.Minute)
		second := j.loss().Standby
		if holders := j.holders(); first == "m1" || second == first || !slices.Equal(holders, []string{second}) {
			t.Fatalf("the standby went from %s to %s, and %v have its files", first, second, holders)
		}

		j.Simulation().FillDisk(second, 81)
		j.writeAndWait("last")
		await.Warning(j.Fleet, "m1", true, "service db: the standby of its volume data is of", "80 %")
		j.Simulation().FillDisk(second, 50)
		time.Sleep(3 * time.Minute)
		await.Warning(j.Fleet, "m1", false, "standby")

		j.Do("m1", "service rm db")
		time.Sleep(time.Minute)
		j.Do("m1", "volume rm --node "+j.loss().Node+" data")
		time.Sleep(time.Minute)
		if holders := j.holders(); len(holders) > 0 {
			t.Errorf("%v still have a standby of the removed volume", holders)
		}
	})
}

func TestADrainGoesToTheStandby(t *testing.T) {
	withJournal(t, "m1 w1 w2 w3", "", func(t *testing.T, j journal) {
		j.Do("m1", "node update --availability pause "+otherWorker(j.node())) // which the scheduler would choose
		j.writeAndWait("first")
		j.Do("m1", "node update --availability active "+otherWorker(j.node()))
		j.write("last")

		holder := j.loss().Standby
		j.Do("m1", "node update --availability drain --wait "+j.node())
		await.TaskOn(j.Fleet, "m1", "db", holder)
		j.has("first", "last")

		time.Sleep(2 * time.Minute)
		if l := j.loss(); l.Source != cluster.FromStandby || !slices.Equal(j.holders(), []string{l.Standby}) {
			t.Errorf("after the drain, the loss is %+v, and %v have files", l, j.holders())
		}
	})
}

// otherWorker returns the first worker that is not the given one.
func otherWorker(node string) string {
	if node == "w1" {
		return "w2"
	}

	return "w1"
}

func TestAnAutomaticRecoveryWaitsUntilTheTaskHasStopped(t *testing.T) {
	withJournal(t, "m1 m2 m3 w1 w2", "", func(t *testing.T, j journal) {
		j.Do("m1", "swarm update --auto-recover")
		j.writeAndWait("row")
		home := j.node()

		// Without managers, the standby's promises let the task run.
		j.Skep("machine", "partition", "w1", "w2")
		time.Sleep(6 * time.Minute)
		if j.Do(home, "ps -q") == "" {
			t.Error("the task has stopped, although it reaches its standby")
		}
		j.Skep("machine", "heal")
		j.has("row")
		j.writeAndWait("more")

		j.Skep("machine", "partition", home)
		time.Sleep(150 * time.Second)
		if j.Do(home, "ps -q") != "" || j.Do(otherWorker(home), "ps -q") != "" {
			t.Error("a task runs after the lease and before the recovery")
		}
		time.Sleep(90 * time.Second)
		await.TaskOn(j.Fleet, "m1", "db", otherWorker(home))
		j.has("row", "more")
	})
}

func TestAnOldStandbyIsNotUsedAutomatically(t *testing.T) {
	withJournal(t, "m1 m2 m3 w1 w2", "--label skep.auto-recover=true", func(t *testing.T, j journal) {
		j.writeAndWait("row")
		j.Simulation().FillDisk(j.loss().Standby, 90)
		j.write("more")
		time.Sleep(7 * time.Minute)

		j.lose()
		time.Sleep(5 * time.Minute)
		if l := j.loss(); !l.Lost || l.Automatic || !strings.Contains(l.Reason, "more than 5 minutes") {
			t.Errorf("the loss is %+v", l)
		}
	})
}

func TestTheDashboardRecoversANode(t *testing.T) {
	withJournal(t, "m1 w1 w2", "", func(t *testing.T, j journal) {
		j.writeAndWait("row")
		lost := j.lose()

		b := browser.Dashboard(j.Fleet, "m1", "root", "--role admin")
		b.Open("/ui/nodes/" + lost)
		b.Sees("Data at risk", "db (data): from its standby")
		b.Change("Recover its services", "skep node recover "+lost, "Recover")
		j.has("row")
	})
}

func TestALimitedClientSeesOnlyItsOwnLossesAndRecoversNothing(t *testing.T) {
	withJournal(t, "m1 w1 w2", "", func(t *testing.T, j journal) {
		shop := tenant.Of(j.Fleet, "m1", "shop")
		j.Do("m1", "access socket --role operate --stack shop "+shop.Socket)
		j.Do("m1", deployLocal+j.File(fmt.Sprintf(twoDatabases, 1))+" shop")
		j.writeAndWait("row")

		if seen := shop.Try("status --format json").Out; !strings.Contains(seen, `"Volumes":["shop_rows"]`) || strings.Contains(seen, `"data"`) {
			t.Errorf("it sees %s", seen)
		}
		if r := shop.Try("node recover --dry-run " + j.lose()); r.Exit == 0 || strings.Contains(r.Out+r.Err, "standby") {
			t.Errorf("its recovery: %+v", r)
		}
	})
}

func TestAKeptVolumeIsBackedUpWithoutALabelWhileItChanges(t *testing.T) {
	withJournal(t, "m1 w1", "", func(t *testing.T, j journal) {
		count := func() int { return len(backups.Of(j.Fleet, "m1", "db")) }
		j.writeAndWait("first")

		backups.AddShare(j.Fleet, "m1")
		time.Sleep(5 * time.Second)
		if n := count(); n != 1 {
			t.Fatalf("%d backups follow the target at once", n)
		}

		for i := range 16 {
			j.write(fmt.Sprint(i))
			time.Sleep(time.Minute)
		}
		time.Sleep(6 * time.Minute)
		changing := count()
		time.Sleep(30 * time.Minute)
		if n := count(); changing < 4 || changing > 5 || n != changing {
			t.Errorf("it has %d backups after 16 minutes of writes, and %d after a pause", changing, n)
		}
		if l := j.loss(); l.Source != cluster.FromBackup || l.Seconds > 301 {
			t.Errorf("the loss is %+v, although the last backup has all writes", l)
		}
		await.Warning(j.Fleet, "m1", false, "backup")

		for _, label := range []string{"skep.backup.frequent=false", "skep.backup=false"} {
			j.Do("m1", "service update -d --label-add "+label+" db")
			j.write("more")
			time.Sleep(11 * time.Minute)
			if n := count(); n != changing {
				t.Errorf("with %s, it has %d more backups", label, n-changing)
			}
			j.Do("m1", "service update -d --label-rm "+strings.TrimSuffix(label, "=false")+" --label-add skep.backup.frequent=false db")
		}
	})
}

func TestNoFileEndsTheSyncsAndStatusSaysWhatARedisLacks(t *testing.T) {
	withJournal(t, "m1 w1 w2", "", func(t *testing.T, j journal) {
		backups.AddShare(j.Fleet, "m1")

		for _, content := range []string{"upload", "REDIS0012"} {
			j.Do("m1", "exec db.1 sh -c", "echo "+content+" >/d/dump.rdb")
			before := len(backups.Of(j.Fleet, "m1", "db"))
			time.Sleep(11 * time.Minute)

			l, after := j.loss(), len(backups.Of(j.Fleet, "m1", "db"))
			if l.Source != cluster.FromStandby || l.Seconds > 120 || after == before {
				t.Errorf("with %s, it has %d more backups, and the loss is %+v", content, after-before, l)
			}

			status := j.Do("m1", "status")
			if strings.Contains(status, "Redis has not saved") != (content != "upload") {
				t.Errorf("with %s, the status is:\n%s", content, status)
			}
		}
	})
}

const twoDatabases = `volumes: {rows: {}, files: {}}
services:
  db: {image: busybox, restart: always, command: [sleep, 1000d], volumes: ["rows:/d"]}
  web:
    image: busybox
    restart: always
    command: [sleep, 1000d]
    environment: {VERSION: "%d"}
    volumes: ["files:/d"]
    deploy: {labels: {skep.hook.pre-update: "true"}}`

func writeBoth(f *fleet.Fleet, text string) {
	for _, task := range []string{"shop_db.1", "shop_web.1"} {
		f.Do("m1", "exec "+task+" sh -c", "echo "+text+" >/d/file")
	}
}

func wantInBoth(f *fleet.Fleet, text string) {
	f.T.Helper()
	for _, service := range []string{"shop_db", "shop_web"} {
		f.Running("m1", service, 1)
		f.OutputIs(text, "m1", "exec "+service+".1 cat /d/file")
	}
}

// twoVolumes has a network with the name of its first service.
const twoVolumes = `volumes: {rows: {}, files: {}}
networks: {app: {}}
services:
  %s:
    image: busybox
    restart: always
    command: [sleep, 1000d]
    volumes: ["rows:/d", "files:/f"]
    networks: [app]
    deploy: {placement: {constraints: [node.role==worker]}}`

func TestARemovedStackIsRecoveredFromItsStandbysAndItsRemovedHostReturns(t *testing.T) {
	inSwarm(t, "m1 w1 w2", func(t *testing.T, f *fleet.Fleet) {
		deploy := deployLocal + f.File(fmt.Sprintf(twoVolumes, "app")) + " --detach shop"
		f.Do("m1", deploy)
		lost := f.Running("m1", "shop_app", 1)[0].Node
		time.Sleep(40 * time.Second)
		f.Do("m1", "exec shop_app.1 sh -c", "echo row >/d/file; echo upload >/f/file")
		f.Do("m1", "stack rm shop")
		time.Sleep(2 * time.Minute)

		f.Skep("machine", "kill", lost)
		time.Sleep(time.Minute)
		f.Do("m1", "node rm "+lost)
		said := f.Do("m1", "node recover --dry-run "+lost)
		contains(t, said, "(shop_files, shop_rows): from its standby")
		time.Sleep(time.Minute)
		f.OutputIs(said, "m1", "node recover --dry-run "+lost)

		f.Do("m1", deploy)
		f.Says("from its standby", "m1", "node recover --yes "+lost)
		f.Running("m1", "shop_app", 1)
		f.OutputIs("row\nupload", "m1", "exec shop_app.1 sh -c", "cat /d/file; cat /f/file")

		f.Skep("machine", "start", lost)
		f.Do(lost, "swarm leave --force")
		f.Do(lost, "swarm join --advertise-addr eth0 --token "+f.Do("m1", "swarm join-token -q worker")+" "+f.IP("m1")+":2377")
		await.Warning(f, "m1", true, "only the volume shop_files.replaced-", "only the volume shop_rows.replaced-")

		// Looking at such a copy puts nothing at risk.
		f.Do("m1", "service create --name check --mount dst=/d,src="+f.Do(lost, "volume ls -q --filter name=shop_rows")+volumeHolder)
		f.Do("m1", "service rm check")
		if status := f.Try("m1", "status").Out; strings.Contains(status, lost+": ") {
			t.Error(status)
		}

		f.Do("m1", deployLocal+f.File(fmt.Sprintf(twoVolumes, "renamed"))+" --prune shop")
		f.OutputIs("row", "m1", "exec shop_renamed.1 cat /d/file")
	})
}

func TestAWholeStackIsRestoredToATime(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		backups.AddShare(f, "m1")
		f.Do("m1", deployLocal+f.File(fmt.Sprintf(twoDatabases, 1))+" shop")
		early := time.Now().UTC().Format(time.RFC3339)

		writeBoth(f, "good")
		time.Sleep(6 * time.Minute)
		good := time.Now().UTC().Format(time.RFC3339)
		time.Sleep(time.Second)
		writeBoth(f, "evil")
		time.Sleep(6 * time.Minute)

		f.Refused(1, "nothing was restored", "m1", "backup restore shop --time "+early)
		f.Refused(1, "is a stack", "m1", "backup restore shop --as other")
		wantInBoth(f, "evil")

		contains(t, f.Try("m1", "backup restore shop --time "+good).Err, "Each service returns to the time of its own backup")
		wantInBoth(f, "good")
	})
}

func TestAMigrationIsUndoneWithoutATarget(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		deploy := func(version int) fleet.Result {
			return f.Try("m1", deployLocal+f.File(fmt.Sprintf(twoDatabases, version))+" shop")
		}
		points := func() int {
			dirs, _ := filepath.Glob(filepath.Join(f.Root, "m1/volumes/.points/*"))
			return len(dirs)
		}

		deploy(1)
		writeBoth(f, "before")
		deploy(2)
		writeBoth(f, "after")
		contains(t, f.Try("m1", "status").Out, "m1: all of shop_files and 1 more")
		f.Do("m1", "stack rollback --data --yes shop")
		wantInBoth(f, "before")

		for version := range 4 {
			deploy(3 + version)
		}
		time.Sleep(time.Minute)
		if n := points(); n != 6 {
			t.Errorf("two services have %d restore points", n)
		}

		f.Simulation().FillDisk("m1", 85)
		if r := deploy(7); r.Exit != 0 || !strings.Contains(r.Out+r.Err, "shop_db has no restore point") {
			t.Errorf("the deploy without room: %+v", r)
		}

		f.Do("m1", "stack rm --purge --yes shop")
		time.Sleep(time.Minute)
		if n := points(); n != 0 {
			t.Errorf("%d restore points outlast the purge", n)
		}
	})
}

func TestTheDefaultKeepsNamedVolumesAndDatabasesOfOneReplica(t *testing.T) {
	inSwarm(t, "m1 w1 w2", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "node update --availability pause m1")
		f.Do("m1", "node update --availability pause w2")
		for name, flags := range map[string]string{
			"named": "--mount src=named,dst=/d", "postgres": "--mount dst=/d", "cache": "--mount dst=/d", "scratch": "--mount dst=/d",
			"several": "--replicas 2 --mount src=several,dst=/d", "free": "--keep-data=false --mount src=free,dst=/d",
		} {
			f.Do("m1", "service create --name "+name+" "+flags+volumeHolder)
		}
		f.Do("m1", "exec postgres.1 touch /d/PG_VERSION")
		f.Do("m1", "exec cache.1 sh -c", "echo REDIS0012 >/d/dump.rdb")
		time.Sleep(10 * time.Second)

		f.Do("m1", "service update -q --force postgres")
		f.Do("m1", "exec postgres.1 cat /d/PG_VERSION")
		if labels := f.Do("m1", "info --format {{.Swarm.Cluster.Spec.Labels}}"); labels != "map[]" {
			t.Errorf("the swarm has the labels %s", labels)
		}

		f.Do("m1", "node update --availability active w2")
		f.Skep("machine", "kill", "w1")
		for _, name := range []string{"cache", "scratch", "free"} {
			await.TaskOn(f, "m1", name, "w2")
		}
		f.Running("m1", "several", 2)
		for _, name := range []string{"named", "postgres"} {
			f.Prints("m1", "service ps --no-trunc "+name, "is on node w1, which is down")
		}
	})
}

func TestTheDefaultNeverChoosesBetweenCopiesThatDiffer(t *testing.T) {
	inSwarm(t, "m1 w1 w2", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "swarm update --keep-data=false")
		f.Do("m1", "service create --name db --constraint node.role==worker --mount src=data,dst=/d"+volumeHolder)
		j := journal{f}
		first := j.node()
		j.write("row")
		f.Do("m1", "node update --availability drain "+first)
		await.Warning(f, "m1", true, "without the data")
		task := f.Running("m1", "db", 1)[0].ID

		var state swarm.Swarm
		if err := f.Call("m1", "GET", "/swarm", nil, &state); err != nil {
			t.Fatal(err)
		}
		state.Spec.Labels = nil // as in a swarm of 1.3 that has never had the label
		if err := f.Call("m1", "POST", fmt.Sprint("/swarm/update?version=", state.Version.Index), state.Spec, nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute)

		await.Warning(f, "m1", true, "without the data")
		if listed := f.Do("m1", "volume ls --nodes"); strings.Contains(listed, "stays with") || f.Running("m1", "db", 1)[0].ID != task {
			t.Errorf("the task was replaced, or a copy was chosen:\n%s", listed)
		}
	})
}
