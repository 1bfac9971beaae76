package scenarios

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const withData = `
x-skep: {site: db, generate: [PASSWORD]}
volumes: {data: {}}
services:
  db: {image: busybox, command: sleep 1000d, expose: [80], environment: {P: $PASSWORD}, volumes: ["data:/d"]}
`

// deployWithData deploys a stack with a volume and a value, and returns the value.
func (s shop) deployWithData() (password string) {
	s.Do("m1", "stack deploy --resolve-image never shop -c", s.File(strings.Replace(withData, "site: db, ", "", 1)))
	s.Prints("m1", "volume ls --nodes", "shop_data")

	return valuesOf(s.t, s.Fleet, "shop").Variables["PASSWORD"]
}

// isPurged checks that nothing of the stack is left.
func (s shop) isPurged() {
	s.t.Helper()

	for _, list := range []string{"service ls", "network ls", "secret ls", "config ls", "volume ls --nodes", "stack seal"} {
		if out := s.Do("m1", list); strings.Contains(out, "shop") {
			s.t.Errorf("%s:\n%s", list, out)
		}
	}
	for _, path := range []string{"/skep/follows", "/skep/stacks", "/skep/removals"} {
		var all []any
		if err := s.Call("m1", "GET", path, nil, &all); err != nil || len(all) > 0 {
			s.t.Errorf("%s: %v, %v", path, all, err)
		}
	}
	if in := valuesOf(s.t, s.Fleet, "shop"); !in.IsZero() || in.AgeKey != "" {
		s.t.Errorf("the stack has the values %+v", in)
	}
}

func TestAPurgeLeavesOnlyTheBackupsWithTheValues(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.Do("m1", "access enable")
		s.Do("m1", "access create editor --role none --no-context -q")
		s.Do("m1", "stack seal shop --image busybox")
		s.Do("m1", "stack set shop --secret key="+s.File("opens the door"))
		s.repository.Branches = []string{"feature"}
		s.repository.Push(withData)
		s.Do("m1", "stack follow shop "+s.repository.URL+" --previews feature --preview-domain pre.test --preview-login editor")
		preview := cluster.PreviewName("shop", "feature")
		s.Running("m1", preview+"_db", 1)
		s.Running("m1", "shop_db", 1)
		s.Prints("m1", "volume ls --nodes", "shop_data", preview+"_data")

		var before, after skepapi.DeployInput
		s.equal(s.Call("m1", "GET", "/skep/stacks/shop/values?reveal=1", nil, &before), nil)
		list := s.Do("m1", "stack rm --purge --dry-run shop")
		contains(t, list, "service shop_db", "shop_data", "preview "+preview, preview+"_data", "value PASSWORD", "seal", s.repository.URL)
		if strings.Contains(list, before.Variables["PASSWORD"]) {
			t.Errorf("the list has a value:\n%s", list)
		}
		s.Refused(1, "needs --yes", "m1", "stack rm --purge shop")
		operator(s.Fleet, "shop").Denied("admin", "stack rm --purge --yes shop")
		s.Running("m1", "shop_db", 1)

		s.Says("skep stack restore-values shop", "m1", "stack rm --purge --yes shop")
		s.isPurged()
		s.repository.Push(withData)
		time.Sleep(3 * time.Minute)
		s.isPurged()

		s.Says("before the purge of shop", "m1", "backup ls --all")
		s.Says("Restored 2 values", "m1", "stack restore-values shop")
		s.equal(s.Call("m1", "GET", "/skep/stacks/shop/values?reveal=1", nil, &after), nil)
		s.equal([]any{after.Variables, after.Secrets, after.AgeKey}, []any{before.Variables, before.Secrets, before.AgeKey})
		s.Refused(1, "has values or keys already", "m1", "stack restore-values shop")
	})
}

func TestAPurgeWhoseBackupFailsRemovesNothing(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		password := s.deployWithData()
		s.Do("m1", "backup run")

		repository := filepath.Join(s.Root, ".bucket", cluster.SwarmRepository)
		if err := os.Rename(repository, repository+".gone"); err != nil {
			t.Fatal(err)
		}
		fleet.WriteFile(t, repository, "no directory")

		s.Refused(1, "nothing of shop was removed, because the backup of its values has failed", "m1", "stack rm --purge --yes shop")
		time.Sleep(2 * time.Hour)
		s.Running("m1", "shop_db", 1)
		s.equal(valuesOf(t, s.Fleet, "shop").Variables["PASSWORD"], password)
		s.Do("m1", "stack set shop MODE=fast")
	})
}

func TestWithoutATargetAPurgeMustGiveUpTheValues(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		password := s.deployWithData()
		s.Refused(1, "--no-backup", "m1", "stack rm --purge --yes shop")
		contains(t, errorText(s.Call("m1", "POST", "/skep/stacks/shop/purge", skepapi.PurgeRequest{}, nil)), "--no-backup")
		s.Running("m1", "shop_db", 1)

		s.Do("m1", "stack rm --purge --yes --no-backup shop")
		s.isPurged()
		if s.deployWithData() == password {
			t.Error("the next stack of this name has the password of the purged one")
		}
	})
}

func TestAPurgeOutlastsItsClientItsLeaderAndANode(t *testing.T) {
	inShop(t, "m1 m2 m3", func(s shop) {
		s.addBackupTarget()
		s.deployWithData()
		s.Skep("machine", "kill", "w1")
		s.equal(s.Call("m1", "POST", "/skep/stacks/shop/purge", skepapi.PurgeRequest{}, nil), nil)
		s.Refused(1, "is being removed", "m1", "stack set shop LATE=1")

		s.Skep("machine", "kill", "m1")
		time.Sleep(5 * time.Minute)
		s.Skep("machine", "start", "m1")
		time.Sleep(time.Minute)
		if got := removals(t, s.Fleet); len(got) != 1 || !got[0].Purging || !strings.Contains(got[0].Err, "w1") {
			t.Fatalf("while the node is down: %+v", got)
		}

		s.Skep("machine", "start", "w1")
		time.Sleep(3 * time.Minute)
		s.isPurged()
		s.Says("Restored 1 value", "m1", "stack restore-values shop")
	})
}

func TestAPurgeThatIsRepeatedWaitsForTheNextAttempt(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.deployWithData()
		s.Skep("machine", "kill", "w1")
		time.Sleep(time.Minute)
		s.Refused(1, "w1", "m1", "stack rm --purge --yes --no-backup shop")

		s.Do("m1", "node rm --force w1")
		s.Says("is purged", "m1", "stack rm --purge --yes --no-backup shop")
	})
}

func TestAPurgeSparesWhatOthersUse(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.deployWithData()
		s.Do("m1", fleet.CreateQuiet+"--name report --network shop_default --mount src=shop_data,dst=/d busybox sleep 1000d")
		s.Refused(1, "service report uses its network shop_default", "m1", "stack rm --purge --yes --no-backup shop")

		s.Do("m1", "service update -d --no-resolve-image --network-rm shop_default report")
		time.Sleep(time.Minute)
		s.Says("shop_data on node w1 stays", "m1", "stack rm --purge --yes --no-backup shop")
		s.Says("shop_data", "m1", "volume ls --nodes")
		s.OutputIs("report", "m1", "service ls --format {{.Name}}")
		s.equal(removals(t, s.Fleet), []skepapi.RemovedStack{})
	})
}

func TestASealedStackIsPurgedAlthoughAVolumeStays(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.Do("m1", "stack seal shop --image busybox")
		s.deployWithData()
		request := skepapi.PurgeRequest{NoBackup: true, KeptVolumes: []string{"shop_data"}}
		s.equal(s.Call("m1", "POST", "/skep/stacks/shop/purge", request, nil), nil)

		time.Sleep(time.Minute)
		s.Says("shop_data", "m1", "volume ls --nodes")
		s.equal(removals(t, s.Fleet), []skepapi.RemovedStack{})
	})
}

func TestASwarmThatIsRestoredFromThePurgesBackupKeepsTheStack(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		restore := "swarm restore --state-only --yes --advertise-addr eth0 --target " + backups.AddShare(s.Fleet, "m1") + backups.PassphraseFlag(s.Fleet)
		password := s.deployWithData()
		s.Do("m1", "stack rm --purge --yes shop")

		s.Skep("machine", "rm", "-f", "m1")
		s.Skep("machine", "create", "m1")
		s.Do("m1", restore)
		time.Sleep(10 * time.Minute)

		s.OutputIs("shop_db", "m1", "service ls --format {{.Name}}")
		s.equal(valuesOf(t, s.Fleet, "shop").Variables["PASSWORD"], password)
	})
}
