package scenarios

import (
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// boundFile has a variable in each kind of place. The site answers with the status in STATUS.
const boundFile = `services:
  web:
    image: site:${TAG:-v1}
    command: -port 80 -status ${STATUS:-200}
    environment:
      DSN: postgres://app:${PASSWORD:?}@db/${DATABASE:-app}
      VERSION: ${TAG:-v1}
    labels: {key: "${KEY:-none}"}
    secrets: [token]
    deploy: {labels: {skep.http.host: shop.test, skep.http.tls: local, skep.http.port: "80"}}
  worker:
    image: busybox
    command: sleep 1d
    stop_signal: KILL
    env_file: .env
    environment: {OWN: file}
secrets:
  token: {file: ./token}
`

// boundShop is a stack with values, whose project is the working directory.
type boundShop struct {
	*fleet.Fleet
	t *testing.T
}

func inBoundShop(t *testing.T, test func(boundShop)) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		t.Chdir(t.TempDir())
		fleet.WriteFile(t, "compose.yaml", boundFile)
		fleet.WriteFile(t, "token", "from the file")
		fleet.WriteFile(t, ".env", "LOCAL=dev\n")

		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "stack set shop PASSWORD=first-password")
		s := boundShop{f, t}
		s.deploy()
		test(s)
	})
}

func (s boundShop) deploy() string { return s.Do("m1", "stack deploy --resolve-image never shop") }

func (s boundShop) container(service string) *swarm.ContainerSpec {
	var found swarm.Service
	if err := s.Call("m1", "GET", "/services/shop_"+service, nil, &found); err != nil {
		s.t.Fatal(err)
	}

	return found.Spec.TaskTemplate.ContainerSpec
}

func (s boundShop) wantEnv(service, want string) {
	s.t.Helper()
	if got := strings.Join(s.container(service).Env, " "); got != want {
		s.t.Errorf("%s has %s, want %s", service, got, want)
	}
}

// wantState checks the column STATE of a value.
func (s boundShop) wantState(name, want string) {
	s.t.Helper()
	list := s.Do("m1", "stack set shop")
	if !regexp.MustCompile(`(?m)^\w+ +` + name + ` +\S+ +` + regexp.QuoteMeta(want) + ` *$`).MatchString(list) {
		s.t.Errorf("%s is not %s:\n%s", name, want, list)
	}
}

// wantSameAsDeploy checks that a deploy of the files would change nothing.
func (s boundShop) wantSameAsDeploy() {
	s.t.Helper()
	s.Do("m1", "stack diff --exit-code --resolve-image never -c compose.yaml shop")
}

func TestValuesAreAppliedWithoutTheFolder(t *testing.T) {
	inBoundShop(t, func(s boundShop) {
		project, _ := os.Getwd()
		s.t.Chdir(s.t.TempDir())
		fleet.WriteFile(s.t, "new", "stored")

		s.Says("Pending", "m1", "stack set shop PASSWORD=second{{password DATABASE=shop KEY=k OWN=stored --secret token=new")
		s.wantState("PASSWORD", "pending")
		s.wantEnv("web", "DSN=postgres://app:first-password@db/app VERSION=v1")

		s.Do("m1", "stack set shop --apply")
		s.wantState("PASSWORD", "live")
		s.wantState("token", "live")
		s.Says("values: DATABASE, KEY, PASSWORD, token", "m1", "stack history shop")
		s.OutputIs("stored", "m1", "exec shop_web cat /run/secrets/token")
		s.OutputIs("second{{password file dev", "m1", "exec shop_worker sh -c", "echo $PASSWORD $OWN $LOCAL")

		s.t.Chdir(project)
		s.wantSameAsDeploy()
	})
}

func TestAChangeOfValuesKeepsChangesByHand(t *testing.T) {
	inBoundShop(t, func(s boundShop) {
		s.Do("m1", "service update --env-add DEBUG=1 --image site:v2 --no-resolve-image shop_web")
		s.Do("m1", "stack set shop PASSWORD=second --apply")

		s.wantEnv("web", "DEBUG=1 DSN=postgres://app:second@db/app VERSION=v1")
		contains(s.t, s.container("web").Image, "site:v2")
	})
}

func TestARemovedVariableLeavesItsServices(t *testing.T) {
	inBoundShop(t, func(s boundShop) {
		s.Do("m1", "stack set shop EXTRA=1 KEY=k --apply")
		s.wantEnv("worker", "EXTRA=1 KEY=k LOCAL=dev OWN=file PASSWORD=first-password")

		// Only the files know the default of a variable that they name.
		s.Refused(2, "gets them with its next deploy: KEY", "m1", "stack set shop --rm EXTRA --rm KEY --apply")
		s.wantEnv("worker", "KEY=k LOCAL=dev OWN=file PASSWORD=first-password")
		s.wantState("KEY", "pending (needs a deploy)")

		s.deploy()
		s.wantEnv("worker", "LOCAL=dev OWN=file PASSWORD=first-password")
	})
}

func TestAValueThatShapesTheProjectWaitsForADeploy(t *testing.T) {
	inBoundShop(t, func(s boundShop) {
		s.Refused(2, "its next deploy: TAG", "m1", "stack set shop TAG=v2 --apply")
		s.wantEnv("web", "DSN=postgres://app:first-password@db/app VERSION=v1")
		s.wantState("TAG", "pending (needs a deploy)")

		s.deploy()
		s.wantState("TAG", "live")
		s.wantEnv("web", "DSN=postgres://app:first-password@db/app VERSION=v2")

		s.Do("m1", "stack rollback shop")
		s.wantState("TAG", "pending (needs a deploy)")

		// Compose splits this one into two arguments.
		s.Refused(2, "STATUS", "m1", "stack set shop --apply", "STATUS=200 -graceful")
		s.deploy()
		contains(s.t, strings.Join(s.container("web").Args, ","), "200,-graceful")
	})
}

func TestAVariableOfTheShellIsNotShownAsTheStoredOne(t *testing.T) {
	inBoundShop(t, func(s boundShop) {
		s.t.Setenv("PASSWORD", "of-the-shell")
		s.deploy()

		s.wantEnv("web", "DSN=postgres://app:of-the-shell@db/app VERSION=v1")
		s.wantState("PASSWORD", "pending (needs a deploy)")
	})
}

func TestARollbackKeepsTodaysValues(t *testing.T) {
	inBoundShop(t, func(s boundShop) {
		fleet.WriteFile(s.t, "compose.yaml", strings.Replace(boundFile, "site:${TAG:-v1}", "site:v2", 1))
		s.Do("m1", "stack set shop PASSWORD=second --secret token=compose.yaml")
		s.deploy()
		secret := s.container("web").Secrets[0].SecretName

		s.Do("m1", "stack set shop PASSWORD=not-yet")
		s.Do("m1", "stack rollback shop")

		contains(s.t, s.container("web").Image, "site:v1")
		contains(s.t, s.container("web").Secrets[0].SecretName, secret)
		s.wantEnv("web", "DSN=postgres://app:second@db/app VERSION=v1")
		s.wantState("PASSWORD", "pending")
	})
}

func TestABadValueMeetsNoVisitorAndStaysPending(t *testing.T) {
	inBoundShop(t, func(s boundShop) {
		traffic := visitors.Visitor{URL: shopURL, Every: 500 * time.Millisecond}.Start(s.Fleet, "m1")

		s.Refused(2, "the former values of PASSWORD, STATUS still run", "m1", "stack set shop STATUS=500 PASSWORD=second --apply")
		s.wantEnv("web", "DSN=postgres://app:first-password@db/app VERSION=v1")
		s.wantEnv("worker", "LOCAL=dev OWN=file PASSWORD=first-password")
		s.wantState("STATUS", "pending (was rolled back)")

		traffic.Stop().WantNoFailure(s.t, "during the change")

		s.Do("m1", "stack restart shop")
		s.Do("m1", "stack rollback shop 1")
		time.Sleep(time.Minute)
		contains(s.t, s.Try("m1", "status").Out, "PASSWORD, STATUS")

		s.Do("m1", "stack set shop STATUS=200 --apply")
		time.Sleep(time.Minute)
		s.Do("m1", "status")

	})
}

func TestARestartAppliesPendingValues(t *testing.T) {
	inBoundShop(t, func(s boundShop) {
		web := s.Running("m1", "shop_web", 1)[0]
		s.Do("m1", "stack set shop EXTRA=1")
		s.Do("m1", "stack restart shop")

		s.wantState("EXTRA", "live")
		if s.Running("m1", "shop_web", 1)[0].ID == web.ID {
			s.t.Error("the service without the value was not restarted")
		}
	})
}

func TestPlansShowNoValueOfAVariable(t *testing.T) {
	inBoundShop(t, func(s boundShop) {
		fleet.WriteFile(s.t, ".env", "LOCAL=marker-of-the-file\nSTATUS=204\n")
		s.t.Setenv("KEY", "marker-of-the-shell")
		s.Do("m1", "stack set shop PASSWORD=marker-of-the-stack")

		for _, format := range []string{"table", "json"} {
			r := s.Try("m1", "stack diff --resolve-image never -c compose.yaml shop --format", format)
			contains(s.t, r.Out, "environment.DSN", "${STATUS}", "${KEY}")
			if text := r.Out + r.Err; strings.Contains(text, "marker") || strings.Contains(text, "first-password") || strings.Contains(text, " 204") {
				s.t.Errorf("the plan has a value:\n%s", text)
			}
		}
	})
}

func TestOnlyTheJobOfACommitReadsLogins(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "stack seal app")
		change := skepapi.ValuesChange{Logins: map[string]*[]byte{"registry.test": new([]byte("admin:marker"))}}
		if err := f.Call("m1", "POST", "/skep/stacks/app/values", change, nil); err != nil {
			t.Fatal(err)
		}

		answer := operator(f, "app").Answers(http.StatusOK, "GET", "/skep/stacks/app/values?reveal=1", "")
		contains(t, answer, `"Logins":{"registry.test":null}`)
	})
}

func TestTheRoleReadGetsReferences(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		reader := tenant.Of(f, "m1", "reader")
		f.Do("m1", "access socket --role read "+reader.Socket)
		file := f.File(`services:
  web:
    image: busybox
    command: [sh, -c, "true ${DSN}; sleep 1d"]
    stop_signal: KILL
    healthcheck: {test: "true ${DSN}", interval: 1s}
    labels: {dsn: "${DSN}"}
    deploy: {labels: {dsn: "${DSN}", skep.hook.pre-update: "sh -c 'true ${DSN}'"}}`)

		f.Do("m1", "stack set shop DSN=first-marker")
		f.Do("m1", deployLocal+file+" shop")
		f.Do("m1", "stack set shop DSN=second-marker")
		f.Do("m1", deployLocal+file+" shop") // unlike --apply, this runs the hook
		id := f.Container(f.Running("m1", "shop_web", 1)[0])

		contains(t, f.Do("m1", "service inspect shop_web"), "true second-marker;")
		for _, path := range []string{"/services", "/tasks", "/containers/json?all=1", "/containers/" + id + "/json", "/events?since=1&until=0"} {
			answer := reader.Answers(http.StatusOK, "GET", path, "")
			if strings.Contains(answer, "marker") || !strings.Contains(answer, "${DSN}") {
				t.Errorf("%s answers: %s", path, answer)
			}
		}
	})
}

func TestARefusedValueIsNotSaved(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "stack set shop SCHEDULE=@daily")
		f.Do("m1", deployLocal+f.File(`services: {job: {image: busybox, deploy: {labels: {skep.schedule: "${SCHEDULE}"}}}}`)+" shop")

		f.Refused(1, "nothing was saved", "m1", "stack set shop SCHEDULE=sometimes --apply")
		f.Says("@daily", "m1", "stack set shop")

		f.Do("m1", "stack set shop SCHEDULE=sometimes")
		contains(t, f.Try("m1", "stack restart shop").Err, "cannot be applied")
	})
}

func TestAChangeOfValuesRunsNoHook(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.Do("m1", s.deploy(release{version: 1, hook: true}))
		s.Do("m1", "stack set shop LOG=debug --apply")

		s.Says("LOG=debug", "m1", "service inspect shop_web")
		if versions := s.migrations(); len(versions) != 1 {
			s.t.Errorf("the hook has run for %v", versions)
		}
	})
}

func TestADeployRunsItsHookAfterAChangeOfValuesWasUndone(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		deploy := deployLocal + f.File(`services: {web: {image: busybox, command: sh -c 'test $$V != crash && sleep 1d', init: true,
  environment: {V: "${V:-good}"}, deploy: {labels: {skep.hook.pre-update: "sh -c 'test $$V != bad'"}}}}`) + " shop"
		f.Do("m1", deploy)
		f.Refused(2, "rolled back", "m1", "stack set shop V=crash --apply")

		f.Do("m1", "stack set shop V=bad")
		f.Refused(2, "pre-update", "m1", deploy)
	})
}

func TestARemovedStackComesBackWithTheMigrationsThatItHad(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.Do("m1", "stack set shop LOG=debug")
		s.addBackupTarget()
		s.Do("m1", s.deploy(release{version: 1}))
		time.Sleep(10 * time.Second) // the node finds the database
		s.Do("m1", s.deploy(release{version: 2}))
		s.Do("m1", "stack rm --detach=false shop")

		// This database has the image of the migration, and so cannot start before that.
		s.Refused(1, "gets no backup before the migration", "m1", s.deploy(release{version: 3, database: "app3"}))
		s.Do("m1", s.deploy(release{version: 2}))
	})
}

func TestARollbackWithoutOtherCodeTakesADeployOfValuesBack(t *testing.T) {
	inBoundShop(t, func(s boundShop) {
		s.Do("m1", "stack set shop PASSWORD=second")
		s.deploy()

		s.Do("m1", "stack rollback shop")
		s.wantEnv("web", "DSN=postgres://app:first-password@db/app VERSION=v1")
		s.wantState("PASSWORD", "pending")

		s.Do("m1", "stack set shop --apply")
		s.Refused(1, "a rollback keeps the values", "m1", "stack rollback shop")
	})
}
