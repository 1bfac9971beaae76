package scenarios

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/sim/machines"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// storefront is a stack whose service has the name %[1]s and the image site:%[2]s, and an API below /api.
const storefront = `services:
  %s:
    image: site:%s
    deploy: {labels: {skep.http.host: shop.test, skep.http.tls: local}}
  api:
    image: site:api
    deploy: {replicas: 1, labels: {skep.http.host: shop.test/api, skep.http.tls: local}}
`

// settingsSwarm is a swarm with a gateway, for the stack shop.
type settingsSwarm struct{ shop }

func withGateway(t *testing.T, scenario func(settingsSwarm)) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		scenario(settingsSwarm{shop{f, t, machines.NewRepository(t)}})
	})
}

// deployFile deploys a file, and returns all that the command prints.
func (s settingsSwarm) deployFile(text string) string {
	s.t.Helper()
	r := s.Try("m1", "stack deploy --resolve-image never -c "+s.File(text)+" shop")
	if r.Exit != 0 {
		s.t.Fatalf("the deploy has failed: %+v", r)
	}

	return r.Out + r.Err
}

func (s settingsSwarm) deployFront(version string) string {
	s.t.Helper()
	return s.deployFile(fmt.Sprintf(storefront, "web", version))
}

// serves checks the version at URLs without their scheme, after the gateway has had a moment to learn of a change.
func (s settingsSwarm) serves(version string, urls ...string) {
	s.t.Helper()
	time.Sleep(time.Second)

	for _, url := range urls {
		if a := visitors.Get(s.Fleet, "m1", "https://"+url); a.Status != http.StatusOK || a.Version != version {
			s.t.Errorf("%s: want %s: %v", url, version, a)
		}
	}
}

// lacks checks that the gateway has no route for URLs without their scheme.
func (s settingsSwarm) lacks(urls ...string) {
	s.t.Helper()
	time.Sleep(time.Second)

	for _, url := range urls {
		if a := visitors.Get(s.Fleet, "m1", "http://"+url); a.Status != http.StatusNotFound {
			s.t.Errorf("%s: want no route: %v", url, a)
		}
	}
}

func (s settingsSwarm) redirects(from, to string) {
	s.t.Helper()
	time.Sleep(time.Second)

	if a := visitors.Get(s.Fleet, "m1", "https://"+from); a.Status != http.StatusMovedPermanently || a.Header.Get("Location") != "https://"+to {
		s.t.Errorf("%s: want a redirect to %s: %v, %v", from, to, a, a.Header)
	}
}

// footprint returns what changes if the stack gets a revision or a task.
func (s settingsSwarm) footprint() string {
	var h skepapi.History
	if err := s.Call("m1", "GET", "/skep/stacks/shop/revisions", nil, &h); err != nil {
		s.t.Fatal(err)
	}

	return fmt.Sprint(h.Newest, slices.Sorted(slices.Values(strings.Fields(s.Do("m1", "stack ps -q shop")))))
}

func (s settingsSwarm) hasReplicas(service string, n int) {
	s.t.Helper()
	s.OutputIs(fmt.Sprint(n), "m1", "service inspect -f {{.Spec.Mode.Replicated.Replicas}} shop_"+service)
}

func TestAddedHostNamesOutlastDeploysAndRollbacks(t *testing.T) {
	withGateway(t, func(s settingsSwarm) {
		s.deployFront("v1")
		before := s.footprint()

		s.Says("a.test leads to service shop_web", "m1", "stack set shop --host-name-add A.test --host-name-add b.test")
		s.Do("m1", "service update --http-host-add pay.test shop_web")
		s.serves("v1", "shop.test", "a.test", "b.test", "pay.test")
		s.serves("api", "a.test/api")
		if after := s.footprint(); after != before {
			s.t.Errorf("the revision and the tasks were %s, and are %s", before, after)
		}
		contains(s.t, s.deployFront("v1"), "nothing had to change")

		s.deployFront("v2")
		s.serves("v2", "shop.test", "a.test", "b.test", "pay.test")

		s.Do("m1", "stack set shop --host-name-rm b.test --host-name-add c.test")
		s.lacks("b.test", "b.test/api")
		s.Do("m1", "stack rollback shop")
		s.serves("v1", "shop.test", "a.test", "c.test", "pay.test")
		s.lacks("b.test")

		s.deployFile(fmt.Sprintf(storefront, "front", "v3"))
		s.serves("v3", "shop.test", "a.test", "c.test", "pay.test")

		s.Do("m1", "service update --http-host-rm pay.test shop_front")
		s.deployFile(fmt.Sprintf(storefront, "front", "v4"))
		s.lacks("pay.test")

		s.Refused(1, "is in the files", "m1", "stack set shop --host-name-rm shop.test")
		s.Refused(1, "has no host name x.test", "m1", "stack set shop --host-name-rm x.test")
		s.Refused(1, "invalid host name", "m1", "stack set shop --host-name-add https://x.test")
		contains(s.t, s.Do("m1", "stack set shop"), "a.test", "c.test", "shop_front")
	})
}

func TestSettingsHoldNoPush(t *testing.T) {
	withGateway(t, func(s settingsSwarm) {
		s.repository.Push(fmt.Sprintf(storefront, "web", "v1"))
		s.Do("m1", "stack follow --pushers-are-admins shop "+s.repository.URL)
		s.settle()

		s.Do("m1", "service update --http-host-add pay.test shop_web")
		s.Do("m1", "stack set shop --host-name-add a.test")
		s.Do("m1", "service scale shop_web=2")
		s.push(fmt.Sprintf(storefront, "web", "v2"))
		s.settle()

		s.serves("v2", "shop.test", "a.test", "pay.test")
		s.hasReplicas("web", 2)
	})
}

func TestOtherNamesRedirectToTheMainName(t *testing.T) {
	withGateway(t, func(s settingsSwarm) {
		const admin = "  admin: {image: site:admin, deploy: {labels: {skep.http.host: admin.test, skep.http.tls: local}}}\n"

		s.deployFront("v1")
		s.Refused(1, "add it with --host-name-add", "m1", "stack set shop --main-host-name www.shop.test")
		s.Do("m1", "stack set shop --host-name-add www.shop.test --main-host-name www.shop.test")
		s.redirects("shop.test/a%20b/c?x=1&y=%2F", "www.shop.test/a%20b/c?x=1&y=%2F")

		s.deployFile(fmt.Sprintf(storefront, "web", "v2") + admin)
		s.redirects("shop.test/api/orders", "www.shop.test/api/orders")
		s.serves("v2", "www.shop.test")
		s.serves("api", "www.shop.test/api/orders")
		s.serves("admin", "admin.test")
		s.Refused(1, "has several sites", "m1", "stack set shop --host-name-add b.test")
		s.Refused(1, "lacks its main host name", "m1", "service update --http-host-rm www.shop.test shop_web")

		s.Do("m1", "stack set shop --main-host-name=")
		s.serves("v2", "shop.test", "www.shop.test")

		s.Do("m1", "stack set shop --main-host-name www.shop.test")
		s.Do("m1", "stack set shop --host-name-rm www.shop.test")
		s.serves("v2", "shop.test")
	})
}

// An application may refuse a name that it does not know yet.
func TestTheSiteCheckKeepsItsHostName(t *testing.T) {
	withGateway(t, func(s settingsSwarm) {
		s.Simulation().Handle("picky", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Host != "shop.test" {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))
		file := func(command string) string {
			return "services:\n  web: {image: site:v1, command: " + command + ", deploy: {labels: {skep.http.host: shop.test, skep.http.tls: local}}}\n"
		}

		s.deployFile(file("-handler picky"))
		s.Do("m1", "stack set shop --host-name-add a.test")
		s.Refused(2, "shop.test answers with status 500", "m1", "stack deploy --resolve-image never -c "+s.File(file("-status 500"))+" shop")
		visitors.Await(s.Fleet, "m1", "https://a.test/", http.StatusInternalServerError)
	})
}

func TestAHostNameThatIsAddedDuringADeployOutlastsItsUndo(t *testing.T) {
	const hook, byStack, byService = `, skep.hook.pre-update: "sleep 30"`, "stack set shop --host-name-add a.test", "service update -d --http-host-add a.test shop_web"

	for name, c := range map[string]struct{ labels, command string }{
		"stack set": {"", byStack}, "stack set before a hook": {hook, byStack}, "service update": {"", byService},
	} {
		t.Run(name, func(t *testing.T) {
			withGateway(t, func(s settingsSwarm) {
				s.deployFront("v1")
				broken := strings.Replace(fmt.Sprintf(storefront, "web", "v2\n    command: -status 500"), "tls: local", "tls: local"+c.labels, 1)
				s.Do("m1", "stack deploy --detach --resolve-image never -c "+s.File(broken)+" shop")
				time.Sleep(5 * time.Second)

				s.Do("m1", c.command)
				s.serves("v1", "a.test")

				if last, _ := s.settle(); last.RollsBack == 0 {
					s.t.Errorf("the broken deploy is not undone: %+v", last)
				}
				s.serves("v1", "shop.test", "a.test")
			})
		})
	}
}

func TestTheOwnHostNameIsReplacedAndAddedNamesStay(t *testing.T) {
	withGateway(t, func(s settingsSwarm) {
		file := func(version string) string { return "services:\n  web: {image: site:" + version + ", expose: [80]}\n" }

		s.Says("b.test is stored", "m1", "stack set shop --host-name a.test --host-name b.test")
		s.deployFile(file("v1"))
		s.serves("v1", "a.test", "b.test")

		s.Do("m1", "stack set shop --host-name typo.test")
		s.Do("m1", "stack set shop --host-name c.test")
		s.serves("v1", "a.test", "b.test", "c.test")
		s.lacks("typo.test")

		s.deployFile(file("v2"))
		s.lacks("a.test")
		s.Do("m1", "stack rollback shop")
		s.serves("v1", "b.test", "c.test")
		s.lacks("a.test")

		s.deployFile(file("v3"))
		s.Do("m1", "stack set shop --host-name-rm c.test")
		s.lacks("c.test")
		s.deployFile(file("v4"))
		s.serves("v4", "b.test")
		s.Refused(1, "the only host name", "m1", "stack set shop --host-name-rm b.test")
	})
}

func TestAServiceWithOnlyAddedNamesKeepsItsGuards(t *testing.T) {
	withGateway(t, func(s settingsSwarm) {
		s.deployFile("services:\n  web: {image: site:v1}\n")
		s.Do("m1", "service update --http-host-add tool.test --http-tls local --http-sources 198.51.100.0/24 shop_web")
		s.deployFile("services:\n  web: {image: site:v2}\n")
		visitors.Await(s.Fleet, "m1", "https://tool.test/", http.StatusForbidden)

		s.Do("m1", "stack rm --detach=false shop")
		contains(s.t, s.deployFile("services:\n  web: {image: site:v2}\n"), "tool.test is not served")
		s.lacks("tool.test")
	})
}

func TestADeployTakesBackTheHostNamesThatAreFree(t *testing.T) {
	withGateway(t, func(s settingsSwarm) {
		s.deployFront("v1")
		s.Do("m1", "stack set shop --host-name-add a.test,b.test")
		s.Do("m1", "stack rm --detach=false shop")

		s.Do("m1", "service create --name other --http-host a.test --http-tls local site:other")
		contains(s.t, s.deployFront("v2"), "a.test is not served, since another service has it")
		s.serves("other", "a.test", "a.test/api")
		s.serves("v2", "b.test")
		s.Says("not served: another service has it", "m1", "stack set shop")

		s.Do("m1", "stack set shop --host-name-rm a.test")
		s.Refused(1, "another service has it", "m1", "stack set shop --host-name-add a.test")
	})
}

func TestALimitedClientAddsOnlyTheHostNamesOfItsSeal(t *testing.T) {
	withGateway(t, func(s settingsSwarm) {
		colleague, stranger := operator(s.Fleet, "shop"), operator(s.Fleet, "wiki")
		colleague.Denied("is not sealed", "stack set shop --host-name-add a.shop.test")

		s.Do("m1", "stack seal shop --image site --host-name shop.test --host-name *.shop.test")
		s.deployFront("v1")
		colleague.Do("stack set shop --host-name-add a.shop.test")
		s.serves("v1", "a.shop.test")
		colleague.Denied("seal does not have it", "stack set shop --host-name-add bank.test")

		stranger.Answers(http.StatusForbidden, "POST", "/skep/stacks/shop/settings", `{"RemoveHostNames": ["a.shop.test"]}`)
		if answer := stranger.Answers(http.StatusOK, "GET", "/skep/stacks/shop/settings", ""); strings.Contains(answer, "shop.test") {
			s.t.Errorf("another stack's client sees %s", answer)
		}
	})
}

func TestReplicasOutlastDeploysWhereTheFileNamesNone(t *testing.T) {
	withGateway(t, func(s settingsSwarm) {
		s.deployFront("v1")
		s.Do("m1", "service scale shop_web=3 shop_api=2")
		s.deployFront("v2")
		s.hasReplicas("web", 3)
		s.hasReplicas("api", 1)

		s.Do("m1", "stack rollback shop")
		s.hasReplicas("web", 3)

		var listed struct{ Settings skepapi.StackSettings }
		if err := json.Unmarshal([]byte(s.Do("m1", "stack set shop --format json")), &listed); err != nil || fmt.Sprint(listed.Settings.Replicas) != "map[shop_web:3]" {
			s.t.Errorf("the listed replicas are %v: %v", listed.Settings.Replicas, err)
		}

		renamed := func(version string) string { return s.deployFile(fmt.Sprintf(storefront, "front", version)) }
		renamed("v3")
		s.hasReplicas("front", 3)

		s.Do("m1", "service scale shop_front=0")
		contains(s.t, renamed("v4"), "shop_front stays stopped")
		s.hasReplicas("front", 0)

		s.Do("m1", "stack rm --detach=false shop")
		renamed("v4")
		renamed("v5")
		s.hasReplicas("front", 1)
	})
}

func TestAStackServesHundredsOfHostNames(t *testing.T) {
	withGateway(t, func(s settingsSwarm) {
		var names []string
		for i := range 500 {
			names = append(names, fmt.Sprintf("shop.customer-%d.test", i))
		}

		s.deployFront("v1")
		s.Do("m1", "stack set shop --host-name-add "+strings.Join(names, ","))
		time.Sleep(time.Minute)
		s.serves("v1", names[0], names[499])

		before := s.footprint()
		s.Do("m1", "stack set shop --host-name-add one-more.test")
		s.serves("v1", "one-more.test")
		if after := s.footprint(); after != before {
			s.t.Errorf("the revision and the tasks were %s, and are %s", before, after)
		}

		s.deployFront("v2")
		s.serves("v2", names[250], "one-more.test")
		s.serves("api", names[250]+"/api")
	})
}
