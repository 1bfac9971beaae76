package scenarios

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func hostnameOf(f *fleet.Fleet, task string) string {
	f.T.Helper()
	return f.Do("m1", "exec "+task+" sh -c", "echo $HOSTNAME")
}

func TestAReplicaWithDataKeepsItsHostName(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const create = "service create --name %[1]s --mount src=%[1]s{{.Task.Slot}},dst=/d %s" + volumeHolder
		f.Do("m1", fmt.Sprintf(create, "new", "--keep-data --replicas 2"))
		f.Do("m1", fmt.Sprintf(create, "old", "")) // as under 1.2, it has the id of its container
		f.Do("m1", "service create --name stateless --keep-data"+volumeHolder)
		names := func() string {
			return hostnameOf(f, "new.1") + " " + hostnameOf(f, "new.2") + " " + hostnameOf(f, "old.1")
		}
		want, stateless := names(), hostnameOf(f, "stateless.1")
		if fields := strings.Fields(want); fields[0] == fields[1] {
			t.Errorf("two replicas have one name: %s", want)
		}
		f.Do("m1", "service update -q --keep-data old")
		for _, name := range []string{"new", "old", "stateless"} {
			f.Do("m1", "service update -q --force "+name)
		}
		if got := names(); got != want || hostnameOf(f, "stateless.1") == stateless {
			t.Errorf("after an update: %s, want %s, and another name without data", got, want)
		}
		f.Do("m1", "service rm new old")
		time.Sleep(time.Minute)
		f.Do("m1", fmt.Sprintf(create, "new", "--keep-data --replicas 2"))
		f.Do("m1", fmt.Sprintf(create, "old", "--keep-data"))
		if got := names(); got != want {
			t.Errorf("without the former containers: %s, want %s", got, want)
		}
	})
}

func TestAHealthCheckDoesNotStopTheFirstStartOfAServiceWithData(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const file = `volumes: {data: {}}
services:
  db:
    image: busybox
    restart: always
    volumes: [%s]
    command: [sh, -c, "test -e /d/base || { touch /d/base; sleep 120; touch /d/schema; }; touch /tmp/up; sleep 1d"]
    healthcheck: {test: "echo no response; test -e /tmp/up", interval: 5s, retries: 5}`
		line := deployLocal + f.File(fmt.Sprintf(file, "data:/d")) + " shop"
		f.Refused(2, "has not passed its health check", "m1", line+" --timeout 1m")
		contains(t, f.Try("m1", "status").Out, "keeps starting since it has data", "no response")
		viewer := tenant.Of(f, "m1", "shop")
		f.Do("m1", "access socket --role read "+viewer.Socket)
		if seen := viewer.Try("status").Out; !strings.Contains(seen, "keeps starting") || strings.Contains(seen, "no response") {
			t.Errorf("a client that may read no logs sees:\n%s", seen)
		}
		f.Do("m1", line)
		f.Do("m1", "exec shop_db.1 cat /d/schema")
		await.Warning(f, "m1", false, "health check")
		f.Refused(2, "unhealthy container", "m1", deployLocal+f.File(fmt.Sprintf(file, "{type: tmpfs, target: /d}"))+" cache")
	})
}

// database has a server that writes its start to a journal, and a volume with a fixed name.
const database = `volumes: {data: {name: pgdata}}
services:
  db:
    image: busybox
    restart: always
    environment: {MODE: %s}
    volumes: [data:/d]
    command: [sh, -c, "echo started >>/d/journal; sleep 1; touch /d/PG_VERSION; sleep 1d"]
    deploy: {replicas: %d, labels: {skep.keep-data: "true"}}`

func TestADatabaseGetsNoSecondServer(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		deploy := func(stack string, replicas int) string {
			return deployLocal + f.File(fmt.Sprintf(database, stack, replicas)) + " " + stack
		}
		const refusal = "has the files of PostgreSQL"
		f.Refused(2, refusal, "m1", deploy("shop", 2)) // only the node can know that of a new volume
		f.Do("m1", deploy("shop", 1))
		f.Running("m1", "shop_db", 1)
		f.Refused(1, refusal, "m1", "service scale shop_db=2")
		f.Refused(1, refusal, "m1", deploy("shop", 2))
		f.Refused(1, refusal, "m1", deploy("demo", 1))
		contains(t, f.Try("m1", "run -d -v pgdata:/other busybox sh -c", "echo started >>/d/journal; sleep 1; touch /d/PG_VERSION; sleep 1d").Err, refusal)
		f.OutputIs("started", "m1", "exec shop_db cat /d/journal")
		for range 2 {
			f.Do("m1", "run -d -v pgdata:/d busybox sleep 1d")
		}
		f.Do("m1", "service update -q --share-data --replicas 2 shop_db")
		f.Running("m1", "shop_db", 2)
	})
}

func TestADeployKnowsADatabaseThatIsOnlyAMomentOld(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const file = `volumes: {data: {}}
services:
  db:
    image: busybox
    restart: always
    environment: {POSTGRES_USER: %s}
    volumes: [data:/d]
    command: [sleep, 1d]`

		f.Do("m1", deployLocal+f.File(fmt.Sprintf(file, "first"))+" shop")
		f.Do("m1", "exec shop_db.1 touch /d/PG_VERSION")
		f.Refused(1, "reads it only at its first start", "m1", deployLocal+f.File(fmt.Sprintf(file, "second"))+" shop")
	})
}

func TestReplicasShareAFolderOfUploads(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "service create -q --name web --replicas 3 --keep-data --mount src=uploads,dst=/u busybox sh -c", "touch /u/$HOSTNAME; sleep 1d")
		if tasks := strings.Fields(f.Do("m1", "service ps -q web")); len(tasks) != 3 {
			t.Errorf("%d tasks were needed", len(tasks))
		}
	})
}

func TestTheRemovalOfAVolumeThatAServiceNamesCanBeUndoneForAWeek(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "service create --name db --keep-data --mount src=data,dst=/d"+volumeHolder)
		remove := func(line string) (aside string) {
			f.Do("m1", "exec db.1 sh -c", "echo rows >/d/file")
			f.Do("m1", "service scale -d db=0")
			time.Sleep(time.Minute)
			f.Do("m1", line)
			await.Warning(f, "m1", true, "its volume data was removed", "skep volume move --existing data.replaced-")
			return f.Do("m1", "volume ls -q")
		}
		f.Do("m1", "volume move --existing "+remove("volume rm data")+" m1")
		f.Do("m1", "service scale db=1")
		f.OutputIs("rows", "m1", "exec db.1 cat /d/file")
		await.Warning(f, "m1", false, "was removed")

		aside := remove("volume rm --node m1 data")
		f.Do("m1", "service scale db=1")
		f.Do("m1", "exec db.1 sh -c", "test ! -e /d/file && touch /d/other")
		f.Do("m1", "service rm db")
		time.Sleep(time.Minute)
		f.Do("m1", "volume rm data") // nothing names it
		for _, c := range []struct {
			off  time.Duration
			want string
		}{{6 * 24 * time.Hour, aside}, {25 * time.Hour, ""}} {
			f.Skep("machine", "stop", "m1")
			time.Sleep(c.off)
			f.Skep("machine", "start", "m1")
			time.Sleep(time.Minute)
			f.OutputIs(c.want, "m1", "volume ls -q")
		}
	})
}
