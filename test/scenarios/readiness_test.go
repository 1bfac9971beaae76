package scenarios

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// deployOf returns the command that deploys a stack with one service, which runs a shell line. rest has more fields.
func deployOf(f *fleet.Fleet, stack, tag, line, rest string) string {
	file := fmt.Sprintf("services: {web: {image: 'site:%s', entrypoint: [sh, -c, %q], %s}}", tag, line, rest)
	return "stack deploy " + stack + " -c " + f.File(file)
}

// hostLabels returns the field of a service that gives it a host name, with more fields of deploy.
func hostLabels(host, more string) string {
	return "deploy: {labels: {skep.http.host: " + host + ", skep.http.tls: local, skep.http.port: '80'}, " + more + "}"
}

func TestAFirstVersionServesOnlyIfItWorks(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")

		for i, c := range []struct {
			line string
			exit int
			says string
		}{
			{"exit 1", 2, "non-zero exit (1)"},
			{"sleep 3; exit 1", 2, "non-zero exit (1)"},
			{"webserver -crash", 2, "non-zero exit (1)"},
			{"webserver & sleep 1; exit 1", 2, "non-zero exit (1)"},
			{"sleep 6; webserver & sleep 2; exit 1", 2, "non-zero exit (1)"},
			{"webserver -status 400", 2, "answers with status 400 (the program must accept this host name"},
			{"webserver -status 404", 0, "runs, but https://s6.test answers with status 404"},
			{"sleep 20; webserver", 0, "serves"},
		} {
			name := fmt.Sprint("s", i)
			r := f.Try("m1", deployOf(f, name, "v1", c.line, hostLabels(name+".test", "")))
			if r.Exit != c.exit || !strings.Contains(r.Out+r.Err, c.says) {
				t.Errorf("%s: want exit code %d and %q, got %+v", c.line, c.exit, c.says, r)
			}
			f.Do("m1", "stack rm "+name)
		}
	})
}

func TestAnUpdateThatCannotBeCheckedFails(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme --constraint node.hostname==w1")
		rest := hostLabels("shop.test", "placement: {constraints: [node.hostname==m1]}")
		f.Do("m1", deployOf(f, "shop", "v1", "webserver", rest))
		f.Skep("machine", "kill", "w1")

		r := f.Try("m1", deployOf(f, "shop", "v2", "webserver -status 500", rest))

		if r.Exit != 2 {
			t.Errorf("exit code %d", r.Exit)
		}
		contains(t, r.Err, "the check had no result", "rolled back to revision 1")
	})
}

func TestNoDeployOfASiteSucceedsWhileNoNodeRunsTheGateway(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		first := deployOf(f, "shop", "v1", "webserver", hostLabels("shop.test", ""))
		f.Do("m1", first)
		f.Try("m1", "gateway update --constraint node.labels.edge==yes")
		time.Sleep(time.Minute)

		f.Refused(2, "no gateway serves", "m1", first)
		broken := deployOf(f, "shop", "v2", "webserver -status 500", hostLabels("shop.test", ""))
		f.Refused(2, "the stack was rolled back", "m1", broken)
	})
}

func TestASiteAtWhichNobodyCanSignInDoesNotServe(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "access enable")
		f.Do("m1", "access create editor --role none")
		rest := strings.Replace(hostLabels("shop.test", ""), "labels: {", "labels: {skep.http.login: editor, ", 1)

		f.Refused(2, "nobody can sign in to service shop_web: its login names editor, who has no password",
			"m1", deployOf(f, "shop", "v1", "webserver", rest))

		password := map[string]string{"Password": "the password"}
		if err := f.Call("m1", "POST", "/skep/access/editor/password", password, nil); err != nil {
			t.Fatal(err)
		}
		f.Says("serves", "m1", deployOf(f, "shop", "v2", "webserver", rest))
	})
}

// linkedSite is a site whose first page has links and a script with the version in its name.
type linkedSite struct {
	mu        sync.Mutex
	statuses  map[string]int // by version and path, as in "v2 /cart"; 0 never answers
	requested []string       // by the check, in the same form
}

func newLinkedSite(f *fleet.Fleet, statuses map[string]int) *linkedSite {
	site := &linkedSite{statuses: statuses}
	f.Simulation().Handle("linked", site)
	f.Do("m1", "gateway enable --no-acme")

	return site
}

func (s *linkedSite) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	version := w.Header().Get("Version")
	key := version + " " + r.URL.Path

	s.mu.Lock()
	status, special := s.statuses[key]
	if r.UserAgent() == "skep-check" {
		s.requested = append(s.requested, key)
	}
	s.mu.Unlock()

	switch {
	case special && status == 0:
		<-r.Context().Done()
	case special:
		w.WriteHeader(status)
	case key == "shy /robots.txt":
		fmt.Fprint(w, "User-agent: *\nDisallow: /\n")
	case r.URL.Path == "/":
		w.Header().Set("Content-Type", "text/html")
		fmt.Fprintf(w, `<script src="/js/app-%s.js"></script>`, version)
		fmt.Fprint(w, `<a href="/cart">1</a> <a href="/old">2</a> <a href="/admin/">3</a> <a href="/api/">4</a>`)
	case strings.HasPrefix(r.URL.Path, "/js/") && !strings.Contains(r.URL.Path, version):
		w.WriteHeader(http.StatusNotFound)
	}
}

func (s *linkedSite) got(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return slices.Contains(s.requested, key)
}

func TestAVersionWithABrokenLinkMeetsNoVisitor(t *testing.T) {
	for _, order := range []string{"start-first", "stop-first"} {
		t.Run(order, func(t *testing.T) {
			inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
				newLinkedSite(f, map[string]int{
					"v2 /cart": 500, "v3 /cart": 0, "v4 /js/app-v4.js": 404,
					"v5 /robots.txt": 500, "v1 /robots.txt": 200,
				})
				deploy := func(tag string) string {
					rest := hostLabels("shop.test", "update_config: {order: "+order+"}")
					return deployOf(f, "shop", tag, "webserver -handler linked", rest)
				}
				f.Do("m1", deploy("v1"))
				visitor := visitors.Visitor{URL: shopURL, Every: 2 * time.Second, Patience: 3 * time.Minute}
				traffic := visitor.Start(f, "m1")

				f.Refused(2, "shop.test/cart answers with status 500, unlike the running version", "m1", deploy("v2"))
				f.Refused(2, "shop.test/cart gives no answer, unlike the running version", "m1", deploy("v3"))
				f.Refused(2, "app-v4.js, which the first page needs, answers with status 404", "m1", deploy("v4"))
				f.Refused(2, "robots.txt answers with status 500, unlike the running version", "m1", deploy("v5"))

				answers := traffic.Stop()
				answers.WantNoFailure(t, "during the deploys")
				if !slices.Equal(answers.Versions(), []string{"v1"}) {
					t.Errorf("visitors have met another version: %v", answers)
				}
			})
		})
	}
}

func TestAFirstPageThatBreaksOffExcusesNoBrokenLink(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		site := newLinkedSite(f, map[string]int{"v2 /cart": 500})
		var overloaded atomic.Bool
		f.Simulation().Handle("cut", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if overloaded.Load() {
				w.Header().Set("Content-Length", "1000") // more than it sends
			}
			site.ServeHTTP(w, r)
		}))
		rest := hostLabels("shop.test", "update_config: {order: start-first}")
		f.Do("m1", deployOf(f, "shop", "v1", "webserver -handler cut", rest))
		overloaded.Store(true)

		f.Refused(2, "shop.test/cart answers with status 500, unlike the running version", "m1",
			deployOf(f, "shop", "v2", "webserver -handler linked", rest))
	})
}

func TestAnElectionExcusesNoBrokenLink(t *testing.T) {
	inSwarm(t, "m1 m2 m3", func(t *testing.T, f *fleet.Fleet) {
		newLinkedSite(f, map[string]int{"v2 /cart": 500})
		const placement = "placement: {constraints: [node.hostname==m2]}"
		rest := hostLabels("shop.test", "update_config: {order: stop-first}, "+placement)
		f.Do("m2", deployOf(f, "shop", "v1", "webserver -handler linked", rest))

		var leaderLost sync.WaitGroup
		defer leaderLost.Wait()
		leaderLost.Go(func() {
			time.Sleep(15 * time.Second)
			f.Skep("machine", "kill", "m1")
		})

		f.Refused(2, "the new leader has not seen", "m2", deployOf(f, "shop", "v2", "webserver -handler linked", rest))
	})
}

func TestALinkThatIsNoWorseIsNamedAndFailsNothing(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		site := newLinkedSite(f, map[string]int{"v1 /old": 500, "v2 /old": 500, "v2 /cart": 404})
		deploy := func(tag string) string {
			return deployOf(f, "shop", tag, "webserver -handler linked", hostLabels("shop.test", "replicas: 2"))
		}

		for _, tag := range []string{"v1", "v2"} {
			r := f.Try("m1", deploy(tag))
			if r.Exit != 0 {
				t.Errorf("%s: %+v", tag, r)
			}
			contains(t, r.Err, "https://shop.test/old answers with status 500")
		}

		site.mu.Lock()
		site.requested = nil
		site.mu.Unlock()
		f.Do("m1", deploy("v3"))
		if !site.got("v3 /cart") || site.got("v2 /cart") {
			t.Errorf("want only the new version to be crawled: %v", site.requested)
		}

		f.Do("m1", "stack rollback shop") // to a version in which a link is worse
	})
}

func TestScriptsThatRobotsMayNotRequestAreNamedAsUnchecked(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		site := newLinkedSite(f, nil)
		deploy := deployOf(f, "shop", "shy", "webserver -handler linked", hostLabels("shop.test", ""))

		f.Says("or robots.txt excludes them", "m1", deploy)
		if site.got("shy /js/app-shy.js") {
			t.Error("the script was requested")
		}
	})
}

func TestTheCheckFollowsNoLinkBehindAGuardOrToAnotherService(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		site := newLinkedSite(f, nil)
		f.Do("m1", "service create --name api --http-host shop.test/api --http-tls local site:api -handler linked")
		f.Do("m1", "service create --name web"+shopSite+
			"--label traefik.http.routers.admin.rule=Host(`shop.test`)&&PathPrefix(`/admin`) "+
			"--label traefik.http.routers.admin.tls=true --label traefik.http.routers.admin.middlewares=office "+
			"--label traefik.http.middlewares.office.ipallowlist.sourcerange=10.9.9.9/32 site:v1 -handler linked")
		visitors.Await(f, "m1", shopURL+"admin/", http.StatusForbidden)

		f.Do("m1", "service update --image site:v2 web")

		if !site.got("v2 /cart") || site.got("v2 /admin/") || site.got("api /api/") {
			t.Errorf("the check has requested %v", site.requested)
		}
	})
}

func TestAPortThatAcceptedConnectionsMustDoSoAgain(t *testing.T) {
	for _, order := range []string{"start-first", "stop-first"} {
		t.Run(order, func(t *testing.T) {
			inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
				deploy := func(line, ports string) string {
					rest := "ports: ['" + ports + "'], deploy: {update_config: {order: " + order + "}}"
					return deployOf(f, "app", "v1", line, rest)
				}
				f.Says("serves", "m1", deploy("webserver", "8080:80"))

				for _, c := range []struct{ line, ports, says string }{
					{"webserver -port 81", "8080:80", "nothing listens on 0.0.0.0:80"},
					{"webserver -address 127.0.0.1", "8080:80", "listens only on 127.0.0.1"},
					{"webserver -address 10.9.9.9", "8080:80", "listens only on 10.9.9.9"},
					{"webserver", "8080:81", "nothing listens on 0.0.0.0:81"},
				} {
					r := f.Try("m1", deploy(c.line, c.ports))
					if r.Exit != 2 {
						t.Errorf("%s: exit code %d", c.line, r.Exit)
					}
					contains(t, r.Err, "the published port 8080 accepts no connections", c.says, "rolled back")
				}

				f.Says("serves", "m1", deploy("sleep 30; webserver -port 81", "8080:81"))
			})
		})
	}
}

func TestAPortThatNeverOpensIsNamed(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const closed = "the published port 8080 accepts no connections: " +
			"at port 80 the program listens only on 127.0.0.1"

		for _, tag := range []string{"v1", "v2"} {
			deploy := deployOf(f, "app", tag, "webserver -address 127.0.0.1", "ports: ['8080:80']")
			f.Says("runs, but service app_web: "+closed, "m1", deploy)
		}

		f.Says("serves", "m1", deployOf(f, "app", "v3", "webserver", "ports: ['8080:80']"))
	})
}
