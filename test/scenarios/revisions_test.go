package scenarios

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// sitesFile is a stack whose only service is a site with some flags.
func sitesFile(version, flags string) string {
	return fmt.Sprintf(`services: {web: {image: "site:%s", command: %q,
  deploy: {labels: {skep.http.host: shop.test, skep.http.tls: local, skep.http.port: "80"}}}}`, version, flags)
}

func TestAFirstVersionSaysWhatItsSiteAnswers(t *testing.T) {
	for flags, want := range map[string]struct {
		exit int
		text string
	}{
		"-status 404": {0, "Stack shop runs, but https://shop.test answers with status 404"},
		"-status 400": {2, "answers with status 400"},
		"-status 500": {2, "answers with status 500"},
		"-redirect /": {2, "redirects in a loop"},
	} {
		t.Run(flags, func(t *testing.T) {
			inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
				f.Do("m1", "gateway enable --no-acme")
				f.Running("m1", cluster.GatewayService, 1)

				r := f.Try("m1", deployLocal+f.File(sitesFile("v1", flags))+" shop")
				if r.Exit != want.exit || !strings.Contains(r.Out+r.Err, want.text) || strings.Contains(r.Out, "Stack shop serves") {
					t.Errorf("%+v, want %+v", r, want)
				}
				f.Running("m1", "shop_web", 1) // it stays for inspection
			})
		})
	}
}

func TestASiteWhoseWritesFailIsUndoneWithoutALabel(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", deployLocal+f.File(sitesFile("v1", "-port 80"))+" shop")
		traffic := visitors.Visitor{URL: shopURL + "orders", Every: 500 * time.Millisecond}.Start(f, "m1")
		time.Sleep(2 * time.Minute) // the leader then has a baseline

		f.Says("Stack shop serves", "m1", deployLocal+f.File(sitesFile("v2", "-path /orders -status 500"))+" shop")
		time.Sleep(3 * time.Minute)
		f.Says("rolled back to revision 1", "m1", "stack history shop")

		traffic.Take()
		time.Sleep(10 * time.Second)
		traffic.Stop().WantNoFailure(t, "after the undo")
	})
}

func TestErrorsOfOneClientCauseAnAlertAndNoUndo(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", deployLocal+f.File(sitesFile("v1", "-port 80"))+" shop")
		pages := visitors.Visitor{URL: shopURL, Every: time.Second}.Start(f, "m1")
		defer pages.Stop()
		time.Sleep(2 * time.Minute)

		f.Do("m1", deployLocal+f.File(sitesFile("v2", "-path /unknown -status 500"))+" shop")
		errors := visitors.Visitor{URL: shopURL + "unknown", Every: time.Second}.Start(f, "m1")
		defer errors.Stop()
		time.Sleep(6 * time.Minute)

		f.Says("not rolled back: only one or two clients have got these errors", "m1", "stack history shop")
		contains(t, f.Try("m1", "status").Out, "requests failed after the deploy")
	})
}

func TestNoCommandSucceedsWhileItsSiteIsDown(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		var down atomic.Bool
		f.Simulation().Handle("database", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if down.Load() {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", deployLocal+f.File(sitesFile("v1", "-handler database"))+" shop")
		down.Store(true)

		// It is no worse than before, so it stays.
		f.Refused(2, "runs revision 2, but https://shop.test answers with status 500", "m1", deployLocal+f.File(sitesFile("v2", "-handler database"))+" shop")
		f.Refused(2, "rolled back to revision 2, but https://shop.test answers", "m1", deployLocal+f.File(sitesFile("v3", "-port 81"))+" shop")

		down.Store(false)
		f.Says("Stack shop serves", "m1", "stack rollback shop 1")
	})
}

func TestScriptsGetRevisionsAsJSON(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		parse := func(exit int, line string, into any) {
			t.Helper()
			r := f.Try("m1", line+" --format json")
			if err := json.Unmarshal([]byte(r.Out), into); err != nil || r.Exit != exit {
				t.Fatalf("%s: %v: %+v", line, err, r)
			}
		}

		var first, failed, back cluster.Revision
		var plan skepapi.Plan
		parse(0, deployShop(f, "sleep 1d"), &first)
		parse(0, deployShop(f, "sleep 2d")+" --dry-run", &plan)
		f.Do("m1", deployShop(f, "sleep 2d"))
		parse(2, deployShop(f, "sh -c 'echo no such table; exit 3'"), &failed)
		parse(0, "stack rollback shop 1", &back)

		if first.Phase != cluster.Served || first.Who != cluster.Root || first.Began().IsZero() || !plan.Changes() || back.BackTo != 1 {
			t.Errorf("got %+v\n%+v\n%+v", first, plan, back)
		}
		if !failed.FailedWith(cluster.FailedStart) || failed.Failure.Output != "no such table\n" || failed.RolledBackBy != 4 {
			t.Errorf("got %+v with %+v", failed, failed.Failure)
		}

		parse(0, "stack diff --last-deploy shop", &plan)
		if plan.Changes() {
			t.Errorf("after the rollback: %+v", plan)
		}
		newest, _, _ := strings.Cut(f.Do("m1", "stack history shop --format json"), "\n")
		contains(t, newest, `"Number":5`, `"At":"2000-01-01T`)
	})
}

func TestADeployRemovesWhatItsFilesNoLongerHave(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const service = `%s: {image: busybox, init: true, command: %q, profiles: [%s]}`
		web, worker, tool := fmt.Sprintf(service, "web", "sleep 1d", ""), fmt.Sprintf(service, "worker", "sleep 1d", ""),
			fmt.Sprintf(service, "tool", "sleep 1d", "tools")
		deploy := func(services ...string) string {
			return deployLocal + f.File("services: {"+strings.Join(services, ", ")+"}") + " shop"
		}
		f.Do("m1", deploy(web, worker, tool)+" --profile tools")
		task := f.Running("m1", "shop_worker", 1)[0]

		f.Refused(2, "rolled back", "m1", deploy(fmt.Sprintf(service, "web", "sh -c 'exit 3'", ""), tool))
		if now := f.Running("m1", "shop_worker", 1)[0]; now.ID != task.ID {
			t.Error("a deploy that has failed has removed the worker")
		}

		f.Says("Removing service shop_worker", "m1", deploy(web, tool))
		f.OutputIs("shop_tool\nshop_web", "m1", "service ls --format {{.Name}}")
	})
}

func TestARenamedServiceRunsUntilTheMigrationHasEnded(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		file := func(r release, name string) string {
			text := strings.Replace(r.String(), "  web:\n", "  "+name+":\n    deploy: {labels: {skep.http.host: shop.test}}\n", 1)
			return "stack deploy shop -c " + s.File(text)
		}
		s.Do("m1", file(release{version: 2}, "web"))
		web := s.Running("m1", "shop_web", 1)[0]

		// The migration of an older version fails.
		contains(s.t, s.Try("m1", file(release{version: 1}, "site")).Err, "(9)")
		if now := s.Running("m1", "shop_web", 1)[0]; now.ID != web.ID {
			s.t.Error("the site has stopped for a migration that has failed")
		}

		s.Says("Removing service shop_web", "m1", file(release{version: 3}, "site"))
	})
}

func TestARenamedSiteIsCheckedBeforeItGetsVisitors(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		deploy := func(name, version, flags string) string {
			return deployLocal + f.File(strings.Replace(sitesFile(version, flags), "web:", name+":", 1)) + " --prune shop"
		}
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", deploy("web", "v1", "-port 80"))
		traffic := visitors.Visitor{URL: shopURL, Every: 100 * time.Millisecond}.Start(f, "m1")

		f.Refused(2, "answers with status 500", "m1", deploy("site", "v2", "-status 500"))
		f.Refused(2, "answers with status 404", "m1", deploy("site", "v2", "-status 404"))
		f.OutputIs("shop_web", "m1", "stack services --format {{.Name}} shop")

		f.Do("m1", deploy("site", "v3", "-port 80"))
		f.OutputIs("shop_site", "m1", "stack services --format {{.Name}} shop")

		f.Do("m1", "stack rollback shop")
		f.OutputIs("shop_web", "m1", "stack services --format {{.Name}} shop")

		time.Sleep(10 * time.Second)
		traffic.Stop().WantNoFailure(t, "while the site was renamed")
	})
}

func TestARenamedSiteIsWatched(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", deployLocal+f.File(sitesFile("v1", "-port 80"))+" shop")
		traffic := visitors.Visitor{URL: shopURL + "orders", Every: 500 * time.Millisecond}.Start(f, "m1")
		defer traffic.Stop()
		time.Sleep(2 * time.Minute)

		renamed := strings.Replace(sitesFile("v2", "-path /orders -status 500"), "web:", "site:", 1)
		f.Do("m1", deployLocal+f.File(renamed)+" --prune shop")
		time.Sleep(4 * time.Minute)

		f.Says("rolled back to revision 1", "m1", "stack history shop")
		f.OutputIs("shop_web", "m1", "stack services --format {{.Name}} shop")
	})
}

// versionsOf returns the images that the tasks of a service have had.
func versionsOf(f *fleet.Fleet, service string) string {
	return f.Do("m1", "service ps --format {{.Image}} "+service)
}

func TestACancelledVersionNeverStartsAfterItsHook(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		deploy := func(version int) string {
			return deployLocal + s.File(release{version: version, seconds: 20, hook: true}.String()) + " shop"
		}
		s.Do("m1", deploy(1))
		s.Refused(2, "goes on in the background", "m1", deploy(2), "--timeout=5s")

		s.Do("m1", "stack cancel shop")
		s.Do("m1", deploy(3))

		for _, service := range []string{"shop_web", "shop_worker"} {
			if all := versionsOf(s.Fleet, service); strings.Contains(all, "app2") || !strings.Contains(all, "app3") {
				s.t.Errorf("%s has had %s", service, all)
			}
		}
	})
}

func TestARollbackRunsTheHookThatAnEarlierOneHasSkipped(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		for _, log := range []string{"info", "debug"} {
			s.Do("m1", deployLocal+s.File(strings.Replace(release{version: 1, hook: true}.String(), "${LOG:-info}", log, 1))+" shop")
		}
		s.Do("m1", "stack rollback shop")

		s.Says("its hook runs", "m1", "stack rollback --run-jobs --dry-run shop 1")
		s.Says("Updating service shop_web", "m1", "stack rollback --run-jobs shop 1")
		s.Says("nothing had to change", "m1", "stack rollback --run-jobs shop 1")
	})
}

func TestOnlyTheRoleLogsGetsTheOutputOfAHealthCheck(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		in, reader := inbox.Start(f, "m1"), tenant.Of(f, "m1", "reader")
		f.Do("m1", "swarm update --alert-after 5s")
		f.Do("m1", "alert receiver add all "+in.URL+"/all")
		f.Do("m1", "access socket --role read "+reader.Socket)

		f.Refused(2, "connect to hunter2", "m1", deployLocal+f.File(`services: {web: {image: busybox, command: sleep 1d, stop_signal: KILL,
  environment: {URL: hunter2}, healthcheck: {test: "echo could not connect to $$URL; false", interval: 1s}}}`)+" shop")
		in.Await("all", "firing replicas shop_web")
		time.Sleep(time.Minute)

		texts := []string{fmt.Sprintf("%#v", in.Calls("all")), reader.Answers(http.StatusOK, "GET", "/skep/stacks/shop/revisions", "")}
		for _, line := range []string{"status", "timeline", "alert ls", "info", "stack history shop", "stack history --format json shop"} {
			r := reader.Try(line)
			texts = append(texts, r.Out+r.Err)
		}
		for _, text := range texts {
			if strings.Contains(text, "hunter2") {
				t.Errorf("the output is in:\n%s", text)
			}
		}
	})
}

func TestARollbackWithDataStopsNothingWhileItsBackupIsAway(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.Do("m1", s.deploy(release{version: 1}))
		s.Do("m1", s.deploy(release{version: 2}))
		web := s.Running("m1", "shop_web", 1)[0]

		s.Refused(2, "it waits for", "m1", "stack rollback --data --yes --timeout 50ms shop")
		s.Skep("machine", "partition", "w1")
		time.Sleep(time.Second)
		s.Says("fetching", "m1", "stack history shop")
		s.Do("m1", "stack cancel shop")
		s.Skep("machine", "heal")
		time.Sleep(time.Minute)

		if now := s.Running("m1", "shop_web", 1)[0]; now.ID != web.ID || s.read("data", "schema") != "2" {
			s.t.Errorf("the cancelled rollback has changed the stack: the schema is %s", s.read("data", "schema"))
		}
	})
}

func TestAMigrationOutlastsAShortPartition(t *testing.T) {
	withJobAndHook(t, func(s shop, hook bool) {
		s.Do("m1", s.deploy(release{version: 1, hook: hook}))
		s.Refused(2, "in the background", "m1", s.deploy(release{version: 2, seconds: 60, hook: hook})+" --timeout 12s")

		s.Skep("machine", "partition", "w1")
		time.Sleep(85 * time.Second)
		s.Skep("machine", "heal")

		s.runs(2, 1, 2)
	})
}

func TestMoreRightsKeepADeployAndNewCredentialsEndIt(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.Do("m1", s.deploy(release{version: 1, seconds: 30}))
		s.Do("m1", "access enable")
		token := s.Do("m1", "access create dev --no-context -q --role operate --stack shop")

		for _, c := range []struct{ version, command string }{{"2", "access update dev --stack-add blog"}, {"3", "access rotate --no-context dev"}} {
			s.submitAs(token, "V="+c.version)
			time.Sleep(10 * time.Second)
			s.Do("m1", c.command)
			s.settle()
			s.Says("V=2", "m1", "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Env}} shop_web")
		}
		s.Says("the access of dev has ended or was rotated", "m1", "stack history shop")
	})
}

// submitAs submits the first revision again with another version, as the client with a token.
func (s shop) submitAs(token, version string) {
	s.t.Helper()
	var config swarm.Config
	if err := s.Call("m1", "GET", "/configs/shop.revision.1", nil, &config); err != nil {
		s.t.Fatal(err)
	}

	config.Spec.Data = bytes.ReplaceAll(config.Spec.Data, []byte("V=1"), []byte(version))
	body, _ := json.Marshal(skepapi.Submission{Cause: cluster.ByHand, Content: &config.Spec})
	apiclient.OnNetwork(s.Fleet, "m1", token).Expect(http.StatusOK, "POST", "/skep/stacks/shop/revisions", string(body))
}

func TestTheHistorySaysWhoHasChangedWhichValue(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.follow(release{version: 1})
		s.Do("m1", "stack set shop LOG=debug")
		s.Do("m1", "stack redeploy --current shop")

		contains(s.t, s.Do("m1", "stack history shop --format", "{{.Revision}} {{.By}} {{.Changes}}"), "2 root values: LOG")
	})
}

func TestOnlyARegistrysOutageRepeatsACommit(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.follow(release{version: 1})
		s.push(release{version: 2}.String() + `  fetcher: {image: busybox, command: sleep 1d, stop_signal: KILL,
    healthcheck: {test: "echo fetch: Connection refused; false", interval: 1s}}`)

		time.Sleep(15 * time.Minute)
		s.runs(1, 1, 2)
	})
}
