package scenarios

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// withJobAndHook plays a scenario with both kinds of migration.
func withJobAndHook(t *testing.T, scenario func(s shop, hook bool)) {
	for name, hook := range map[string]bool{"job": false, "hook": true} {
		t.Run(name, func(t *testing.T) { inShop(t, "m1", func(s shop) { scenario(s, hook) }) })
	}
}

func TestADeployOutlastsItsClientAndItsLeader(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.Do("m1", s.deploy(release{version: 1}))
		s.Refused(2, "goes on in the background", "m1", s.deploy(release{version: 2, seconds: 60})+" --timeout 12s")
		s.Skep("machine", "kill", "m1")
		s.Skep("machine", "start", "m1")
		s.runs(2, 1, 2)
	})
}

func TestRollbacksAndRestartsRunNoMigration(t *testing.T) {
	withJobAndHook(t, func(s shop, hook bool) {
		s.Do("m1", s.deploy(release{version: 1, hook: hook}))
		time.Sleep(10 * time.Second) // the node finds the database
		contains(s.t, s.Try("m1", s.deploy(release{version: 2, hook: hook, broken: true, database: "2"})).Err,
			"no such column", "shop_db stays on its newer image", "rolled back to revision 1")
		s.Says("busybox:2", "m1", "service ls -f name=shop_db")
		s.Do("m1", "stack restart shop")
		s.Says("nothing had to change", "m1", s.deploy(release{version: 1, hook: hook}))
		s.Do("m1", "stack set shop LOG=debug")
		s.Says("Updating service shop_web", "m1", s.deploy(release{version: 1, hook: hook}))
		s.runs(1, 1, 2)
		s.Do("m1", s.deploy(release{version: 3, hook: hook}))
		s.Refused(2, "(9)", "m1", "stack rollback --run-jobs shop")
	})
}

func TestABrokenCommitUndoesItselfAndStaysUndone(t *testing.T) {
	withJobAndHook(t, func(s shop, hook bool) {
		s.follow(release{version: 1, hook: hook})
		s.push(release{version: 2, hook: hook, broken: true, database: "2"}.String())
		s.runs(1, 1, 2)
		contains(s.t, s.Do("m1", "stack history shop"),
			"(failed)", "back to 1", "shop_db stays on its newer image", "rolled back to revision 1")
		s.Says("no such column", "m1", "stack history --log shop")
		s.Do("m1", "stack set shop LOG=debug")
		s.Do("m1", "stack redeploy --current shop")
		s.Says("LOG=debug", "m1", "service inspect shop_web")
		s.runs(1, 1, 2)
		s.Refused(2, "This ends any rollback", "m1", "stack redeploy shop")
	})
}

func TestAPushWaitsForALongMigration(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.follow(release{version: 1})
		s.push(release{version: 2, seconds: 12 * 60}.String())
		time.Sleep(30 * time.Second)
		s.push(release{version: 3, database: "2"}.String())
		s.Prints("m1", "stack history shop", "waits for the job shop_migrate")
		s.Says("busybox:1", "m1", "service ls -f name=shop_db")
		s.runs(3, 1, 2, 3)
	})
}

func TestARestartWaitsForAMigration(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.Do("m1", s.deploy(release{version: 1}))
		s.Refused(2, "in the background", "m1", s.deploy(release{version: 2, seconds: 60})+" --timeout 12s")
		s.Refused(1, "is still being deployed", "m1", "stack restart --timeout 10s shop db")
		s.Says("Waiting: revision 2 is still being deployed", "m1", "stack restart shop db")
		s.runs(2, 1, 2)
	})
}

func TestAMigrationRunsAgainAfterAPowerCut(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		s := shop{Fleet: f, t: t}
		s.Do("m1", s.deploy(release{version: 1}))
		for i, c := range []struct {
			cuts int
			want cluster.Cause
		}{{1, cluster.ByHand}, {3, cluster.ByAutoRollback}} {
			s.Refused(2, "in the background", "m1", s.deploy(release{version: 2 + i, seconds: 60})+" --timeout 12s")
			for range c.cuts {
				s.Skep("machine", "kill", "m1")
				s.Skep("machine", "start", "m1")
				time.Sleep(40 * time.Second)
			}
			if st, _ := s.settle(); st.Cause != c.want || !st.Phase.Serves() {
				t.Fatalf("after %d power cuts: %+v", c.cuts, st)
			}
		}
	})
}

func TestAFailedMigrationIsNoProblemAfterItsRollback(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.Do("m1", s.deploy(release{version: 2}))
		s.Refused(2, "(9)", "m1", s.deploy(release{version: 1}))
		s.Prints("m1", "status", "rolled back to revision 1")
		s.Do("m1", s.deploy(release{version: 2}))
		time.Sleep(5 * time.Second)
		s.Says("Nothing is wrong", "m1", "status")
	})
}

func TestARollbackIsAdvisedOnlyAfterARevisionHasServed(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		for version := range 2 {
			if r := s.Try("m1", s.deploy(release{version: 1 + version, broken: true})); r.Exit != 2 || strings.Contains(r.Err, "skep stack rollback") {
				s.t.Errorf("deploy %d: %+v", 1+version, r)
			}
			time.Sleep(10 * time.Second) // the node finds the database
		}
		s.Do("m1", s.deploy(release{version: 3}))
		contains(s.t, s.Try("m1", s.deploy(release{version: 4, broken: true})).Err,
			"rolled back to revision 3", "'skep stack rollback --data shop' restores it, without the later writes")
	})
}

func TestARollbackWithDataReturnsCodeAndDataTogether(t *testing.T) {
	withJobAndHook(t, func(s shop, hook bool) {
		s.addBackupTarget()
		s.Do("m1", s.deploy(release{version: 1, hook: hook}))
		time.Sleep(10 * time.Second)
		s.Says("Backed up", "m1", s.deploy(release{version: 2, hook: hook, database: "2"}))
		s.Refused(1, "--yes", "m1", "stack rollback --data shop")
		if hook { // the user notices the damage only afterwards
			s.Do("m1", "stack rollback shop")
		}
		s.Says("shop_db gives up its writes since", "m1", "stack rollback --data --yes shop")
		s.runs(1, 1, 2)
		contains(s.t, s.read("data", "schema"), "1")
		s.Says("back to 1 with its data", "m1", "stack history shop")
		s.Says("busybox:1", "m1", "service ls -f name=shop_db")
		s.Says("shop_data.replaced-", "w1", "volume ls")
		s.Refused(1, "restored already", "m1", "stack rollback --data --yes shop")
		s.Refused(1, "name one", "m1", "stack rollback shop")
		s.Refused(1, "add --run-jobs", "m1", "stack rollback shop 2")
		s.Refused(1, "no deploy has made a backup", "m1", "stack rollback --data --yes shop 2")
		s.Do("m1", s.deploy(release{version: 2, hook: hook}))
		s.runs(2, 1, 2, 2)
	})
}

func TestARollbackWithDataNamesWhatItRemovesAndIsNotAdvisedAgain(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.follow(release{version: 1})
		s.push(release{version: 2, broken: true}.String())
		s.settle()
		s.Prints("m1", "status", "rollback --data shop")
		contains(s.t, s.Try("m1", "stack rollback --data shop").Out, "The service shop_migrate is removed: its work is undone")
		s.Do("m1", "stack rollback --data --yes shop")
		time.Sleep(5 * time.Second)
		s.Says("Nothing is wrong", "m1", "status")
		s.Says("the data has been restored", "m1", "stack history shop")
	})
}

func TestARollbackWithDataDoesNotGuessBetweenFailedMigrations(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.follow(release{version: 1})
		for _, version := range []int{2, 3, 4} { // each is rolled back, as revisions 3, 5 and 7
			s.push(release{version: version, broken: true}.String())
			s.settle()
		}
		s.Refused(1, "revision 1 for the data from before the first, or revision 5", "m1", "stack rollback --data --yes shop")
		contains(s.t, s.read("data", "schema"), "4")
		s.Do("m1", "stack rollback --data --yes shop 1")
		contains(s.t, s.read("data", "schema"), "1")
	})
}

func TestAFailedJobSaysWhereItsEarlierLinesAre(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		file := s.File(`services: {migrate: {image: busybox, deploy: {mode: replicated-job, restart_policy: {condition: none}},
  command: [sh, -c, "echo no such table; for i in {1..10}; do echo traceback; done; exit 1"]}}`)
		out := s.Try("m1", "stack deploy -c "+file+" shop").Err
		advice := regexp.MustCompile(`'skep (service logs \w+)'`).FindStringSubmatch(out)
		if advice == nil {
			t.Fatalf("no command for the log in:\n%s", out)
		}
		s.Says("no such table", "m1", advice[1])
	})
}

func TestAMigrationWaitsForItsBackup(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.Do("m1", s.deploy(release{version: 1}))
		time.Sleep(10 * time.Second) // the node finds the database

		// A short loss of the database's node only delays the deploy.
		s.Skep("machine", "kill", "w1")
		s.Refused(2, "the backup of shop_db", "m1", s.deploy(release{version: 2})+" --timeout 1m")
		s.Skep("machine", "start", "w1")
		s.runs(2, 1, 2)
		if last, _ := s.settle(); !last.BackedUp() {
			s.t.Fatalf("%+v has no restore point", last)
		}

		// After a long one it is held, also when the node is back, until a user decides.
		s.Skep("machine", "kill", "w1")
		s.Refused(2, "the backup of shop_db", "m1", s.deploy(release{version: 3})+" --timeout 1m")
		time.Sleep(10 * time.Minute)
		s.Says("gets no backup before the migration", "m1", "stack history shop")
		s.Skep("machine", "start", "w1")
		s.Prints("m1", "status", "skep stack accept shop")
		time.Sleep(5 * time.Minute)
		s.equal(s.migrations(), []int{1, 2})

		s.Says("cannot be undone", "m1", "stack accept shop")
		s.runs(3, 1, 2, 3)
		s.Says("its migration cannot be undone", "m1", "stack history shop")
	})
}

func TestARestoreThatCannotFetchChangesNothing(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		for version := range 3 {
			s.Do("m1", s.deploy(release{version: 1 + version}))
		}
		s.Skep("machine", "kill", "w1")
		s.Refused(2, "nothing was changed", "m1", "stack rollback --data --yes --timeout 0 shop")
		s.Skep("machine", "start", "w1")
		s.Prints("m1", "status", "was not restored")
		s.Running("m1", "shop_db", 1)
		s.Running("m1", "shop_web", 1)
		s.Says("V=3", "m1", "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Env}} shop_web")
		s.Do("m1", "stack rollback --data --yes shop 2")
		contains(s.t, s.read("data", "schema"), "2")
	})
}

func TestARollbackWithDataFindsARenamedVolume(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.Do("m1", s.deploy(release{version: 1}))
		s.Do("m1", "stack deploy --yes shop -c "+s.File(renamed(release{version: 2})))
		s.Do("m1", "volume rename shop_data shop_pgdata")
		if out := s.Do("m1", "stack rollback --data --yes shop"); strings.Contains(out, "shop_pgdata is not restored") {
			s.t.Error(out)
		}
		contains(s.t, s.read("pgdata", "schema"), "1")
	})
}

func TestDataThatWasSetAsideHasNoLaterBackup(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.Do("m1", s.deploy(release{version: 1}))
		s.Do("m1", s.deploy(release{version: 2}))
		s.Says("serves: 3 services", "m1", "stack rollback --data --yes shop")
		restored := time.Now()
		time.Sleep(time.Minute)
		s.Do("m1", "backup run shop_db")
		var all []skepapi.NodeVolume
		err := s.Call("m1", "GET", "/skep/volumes", nil, &all)
		at := slices.IndexFunc(all, func(v skepapi.NodeVolume) bool { return strings.Contains(v.Name, cluster.AsideMark) })
		if at < 0 || all[at].LastBackup.IsZero() || all[at].LastBackup.After(restored) {
			s.t.Errorf("%+v, %v", all, err)
		}
	})
}

func TestACancelledCommitIsUndoneOnlyAfterItsMigration(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.follow(release{version: 1})
		s.push(release{version: 1, seconds: 60}.String()) // only the job changes
		time.Sleep(30 * time.Second)
		s.Do("m1", "stack cancel shop")
		s.runs(1, 1, 1)
		s.Prints("m1", "status", "rolled back to revision 1", "skep stack rollback --data shop")
	})
}

func TestTheLeaderWritesNothingThatItsClientMayNot(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "service create -d --name bank_db busybox sleep 1d")
		socket := filepath.Join(f.Root, "ci", "skep.sock")
		f.Do("m1", "access socket --role operate --stack shop "+socket)
		submit := func(stack, service string, c swarm.ContainerSpec) error {
			s := compose.Service{Name: "a"}
			c.Image, s.Spec.Name, s.Spec.Labels = "busybox", service, map[string]string{cluster.LabelStack: stack}
			s.Spec.TaskTemplate.ContainerSpec = &c
			spec, err := (&revision.Content{Number: 1, Stack: &compose.Stack{Name: stack, Services: []compose.Service{s}}}).Spec()
			admin := cluster.Submitter{Rights: &cluster.ClientRights{Role: cluster.RoleAdmin}}
			sub := skepapi.Submission{Cause: cluster.ByHand, Content: &spec, Client: admin}
			return cmp.Or(err, f.Call("ci", "POST", "/skep/stacks/"+stack+"/revisions", sub, nil))
		}

		contains(t, errorText(submit("bank", "bank_a", swarm.ContainerSpec{})), "may not")
		for service, c := range map[string]swarm.ContainerSpec{
			"shop_a": {Mounts: []mount.Mount{{Type: mount.TypeBind, Source: "/", Target: "/host"}}}, "bank_db": {},
		} {
			if err := submit("shop", service, c); err == nil {
				t.Errorf("%s was accepted", service)
			}
		}
		time.Sleep(time.Minute)
		f.OutputIs("bank_db", "m1", "service ls --format {{.Name}}")
	})
}

func TestADeployEndsWithTheAccessOfItsClient(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.Do("m1", s.deploy(release{version: 1, seconds: 30}))
		s.Do("m1", "access enable")
		s.submitAs(s.Do("m1", "access create ci --no-context -q --role operate --stack shop"), "V=2")
		time.Sleep(10 * time.Second)
		s.Do("m1", "access rm ci")
		time.Sleep(time.Minute)
		s.Says("the access of ci has ended", "m1", "stack history shop")
		s.Says("V=1", "m1", "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Env}} shop_web")
	})
}

func TestADeployPrintsEachNoteOnce(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const file = `services: {web: {image: busybox, command: sleep %dd, ports: ["81:80"], deploy: {labels: {skep.http.host: shop.test}}}}`
		contains(t, f.Do("m1", deployLocal+f.File(fmt.Sprintf(file, 1))+" shop"), "start-first", "Files: ", "New public ports: 81/tcp")
		if out := f.Do("m1", deployLocal+f.File(fmt.Sprintf(file, 2))+" shop"); strings.Contains(out, "start-first") || strings.Contains(out, "ports") {
			t.Errorf("the second deploy prints:\n%s", out)
		}
	})
}
