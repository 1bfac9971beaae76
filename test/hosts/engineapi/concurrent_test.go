//go:build root

package engineapi

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	stacktypes "github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const closedRepository = `{"URL":"git://127.0.0.1:1/shop","PushersAreAdmins":true}`

// TestConcurrentWrites sends each mutating API call from two, then ten, concurrent clients to the same
// object, and looks for lost or duplicated results. It reads the routes from docs/reference/api.md,
// so a new route fails here until it has a case. SKEP_SEED replays a run.
func TestConcurrentWrites(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Load("busybox", "m1")
	f.Do("m1", "swarm init --advertise-addr eth0")
	f.Do("m1", "run -d --name keeper busybox sleep 1000000")
	seed := testenv.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	page, err := os.ReadFile("../../../docs/reference/api.md")
	if err != nil {
		t.Fatal(err)
	}
	routes := regexp.MustCompile("(?m)^\\| `((?:POST|PUT|DELETE) [^`]+)`").FindAllStringSubmatch(string(page), -1)
	known := map[string]bool{}
	for i, r := range routes {
		route := r[1]
		known[route] = true
		play := plays[route]
		if play == nil {
			if elsewhere[route] == "" {
				t.Errorf("%s: say in plays what becomes of it when it is called several times at once", route)
			}
			continue
		}
		t.Run(route, func(t *testing.T) {
			for _, n := range []int{2, 10} {
				play(&crowd{api: apiclient.NewRaw(f.In(t), "m1"), n: n, name: fmt.Sprintf("r%dx%d", i, n), rng: rng})
			}
		})
	}
	for _, route := range slices.Concat(slices.Collect(maps.Keys(plays)), slices.Collect(maps.Keys(elsewhere))) {
		if !known[route] {
			t.Errorf("%s is no route", route)
		}
	}
}

// elsewhere lists the routes that are not tested here, with the reason or the test that covers them.
var elsewhere = map[string]string{
	"PUT /volumes/{name}":                              "needs a CSI plugin: TestClusterVolumes",
	"POST /containers/{id}/attach":                     "a stream of its client's own",
	"POST /skep/images/pushed":                         "it changes nothing but when images are looked up: TestRegistry",
	"POST /skep/gateway/retry":                         "it only ends waits: TestGateway",
	"POST /skep/gateway/rotate":                        "each call makes all certificates due: TestSitesAndDashboardGetNewKeys",
	"POST /skep/gateway/certificates":                  "the certificate that expires last wins: TestImportKeepsTheLaterCertificate",
	"DELETE /skep/gateway/certificates":                "it is idempotent: TestGateway",
	"POST /skep/containers/{id}/connect":               "a stream of its client's own",
	"POST /skep/nodes/{id}/recover":                    "one transfer of a volume at a time: TestALostNodeIsRecoveredFromItsStandby",
	"POST /skep/volumes/{name}/move":                   "one transfer of a volume at a time: TestDataStaysWithItsService",
	"POST /skep/borrowed-volumes":                      "holds the lock of the volume, as POST /volumes/create",
	"DELETE /skep/borrowed-volumes":                    "as DELETE /volumes/{name...}",
	"POST /skep/borrowed-volumes/take-over":            "holds the lock of each volume, and skips those that are done",
	"DELETE /skep/volumes/{name}":                      "as DELETE /volumes/{name...}",
	"POST /skep/services/{id}/backup":                  "a run that waits is not requested twice: TestBadBackupTargets",
	"POST /skep/services/{id}/backup/cancel":           "a run ends once: TestBackupMethods",
	"POST /skep/backups/cancel":                        "as for one service",
	"POST /skep/services/{id}/run":                     "each call creates a job of its own",
	"POST /skep/services/{id}/renew":                   "it only sets a time",
	"POST /skep/services/{id}/backup/accept":           "a second call finds nothing to accept",
	"POST /skep/backups/accept":                        "as for one service",
	"POST /skep/backups/run":                           "runs are queued: TestLoseEveryServer",
	"POST /skep/backups/check":                         "runs are queued: TestBadBackupTargets",
	"POST /skep/backups/prune":                         "runs are queued: TestBackupMethods",
	"POST /skep/backups/restore":                       "as a move",
	"POST /skep/backups/{id}/restore":                  "as a move",
	"POST /skep/backup-targets":                        "the last one of a name wins: TestBadBackupTargets",
	"DELETE /skep/backup-targets/{name}":               "needs a target: TestBackupMethods",
	"POST /skep/stacks/{name}/deploy":                  "refused",
	"POST /skep/alerts/mute":                           "the last one of a target wins: TestAlerts",
	"POST /skep/alert-receivers":                       "the last one of a name wins: TestAlerts",
	"POST /skep/alert-receivers/{name}/test":           "needs a receiver: TestAlerts",
	"POST /skep/alert-receivers/{name}/update":         "needs a receiver: TestAlerts",
	"DELETE /skep/alert-receivers/{name}":              "needs a receiver: TestAlerts",
	"POST /skep/access/{id}/remove-second-factor":      "it is idempotent",
	"POST /skep/reboots":                               "it is idempotent: TestRebootsKeepServices",
	"POST /skep/reboots/cancel":                        "it is idempotent",
	"POST /skep/ingress/renumber":                      "it is idempotent: TestRenumberIngress",
	"POST /skep/recovery":                              "needs a host in no swarm: TestLoseEveryServer",
	"POST /skep/recovery/start":                        "it is idempotent: TestLoseEveryServer",
	"POST /swarm/join":                                 "needs another host: TestNodes",
	"POST /swarm/unlock":                               "needs a locked manager: TestTasksOutliveALock",
	"POST /swarm/backup":                               "changes nothing",
	"POST /skep/stacks/{name}/build":                   "makes images",
	"PUT /skep/files/{name}":                           "makes images",
	"POST /skep/paths":                                 "changes nothing",
	"POST /skep/dry-run":                               "changes nothing",
	"POST /skep/stacks/{name}/dry-run":                 "changes nothing",
	"POST /swarm/check":                                "changes nothing",
	"POST /swarm/restore":                              "TestBackup",
	"POST /commit":                                     "makes images, which have tests of their own",
	"POST /images/create":                              "makes images",
	"POST /images/load":                                "makes images",
	"POST /images/prune":                               "images",
	"POST /images/{name...}/tag":                       "images",
	"POST /images/{name...}/push":                      "images",
	"DELETE /images/{name...}":                         "images",
	"POST /auth":                                       "asks a registry, changes nothing",
	"POST /build":                                      "makes images",
	"POST /build/cancel":                               "makes images",
	"POST /build/prune":                                "images",
	"POST /session":                                    "a stream of a build",
	"POST /grpc":                                       "a stream of a build",
	"POST /containers/{id}/wait":                       "changes nothing",
	"POST /containers/{id}/resize":                     "the last size wins",
	"POST /exec/{id}/resize":                           "the last size wins",
	"POST /plugins/pull":                               "commands about one name take turns: TestConcurrentCommands in node/plugin",
	"POST /plugins/create":                             "commands about one name take turns: TestConcurrentCommands in node/plugin",
	"POST /plugins/{name...}/upgrade":                  "commands about one name take turns: TestConcurrentCommands in node/plugin",
	"POST /plugins/{name...}/set":                      "commands about one name take turns: TestConcurrentCommands in node/plugin",
	"POST /plugins/{name...}/enable":                   "commands about one name take turns: TestConcurrentCommands in node/plugin",
	"POST /plugins/{name...}/disable":                  "commands about one name take turns: TestConcurrentCommands in node/plugin",
	"POST /plugins/{name...}/push":                     "changes nothing",
	"POST /skep/plugins":                               "each change applies to the current revision: TestManagedPlugins",
	"POST /skep/access/create":                         "needs a swarm whose API is on the network: TestAccess",
	"POST /skep/access/update":                         "each change applies to the current rights: TestAccessUpdatesAndAuditLog",
	"POST /skep/access/{id}/rotate":                    "the last secrets win: TestAccess",
	"POST /skep/access/{id}/password":                  "the last password wins: TestDashboardSignIn",
	"POST /skep/access/oidc":                           "the last settings win: TestDashboardSignIn",
	"POST /skep/access/oidc/update":                    "the last settings win: TestDashboardSignIn",
	"DELETE /skep/access/{id}":                         "TestAccess",
	"POST /skep/access/remote":                         "the last settings win: TestAccess",
	"POST /skep/access/sockets/create":                 "TestAccess",
	"DELETE /skep/access/sockets/{name...}":            "TestAccess",
	"DELETE /plugins/{name...}":                        "commands about one name take turns: TestConcurrentCommands in node/plugin",
	"POST /containers/{id}/checkpoints":                "refused",
	"DELETE /containers/{id}/checkpoints/{checkpoint}": "refused",
}

const sleeper = `{"Image":"busybox","Cmd":["sleep","1000000"],"StopSignal":"SIGKILL","Labels":{"of":"NAME"}`

// plays holds the concurrency test of each route.
var plays = map[string]func(*crowd){
	"POST /volumes/create": func(c *crowd) {
		c.each(201, c.together("POST", "/volumes/create", `{"Name":"NAME"}`))
		c.count(1, "/volumes?filters=", `{"name":["NAME"]}`)
	},
	"POST /volumes/prune": func(c *crowd) {
		for i := range 3 {
			c.must("POST", "/volumes/create", fmt.Sprintf(`{"Name":"NAME-%d","Labels":{"of":"NAME"}}`, i))
		}
		c.pruned(3, c.together("POST", "/volumes/prune?filters="+url.QueryEscape(`{"all":["1"],"label":["of=NAME"]}`), ""))
	},
	"DELETE /volumes/{name...}": func(c *crowd) {
		c.must("POST", "/volumes/create", `{"Name":"NAME"}`)
		c.one(c.together("DELETE", "/volumes/NAME", ""))
		c.gone("/volumes/NAME")
	},
	"POST /networks/create": func(c *crowd) {
		c.one(c.together("POST", "/networks/create", `{"Name":"NAME"}`))
		c.count(1, "/networks?filters=", `{"name":["NAME"]}`)
		c.must("DELETE", "/networks/NAME", "")
	},
	"POST /networks/prune": func(c *crowd) {
		for i := range 3 {
			c.must("POST", "/networks/create", fmt.Sprintf(`{"Name":"NAME-%d","Labels":{"of":"NAME"}}`, i))
		}
		c.pruned(3, c.together("POST", "/networks/prune?filters="+url.QueryEscape(`{"label":["of=NAME"]}`), ""))
	},
	"POST /networks/{id}/connect": func(c *crowd) {
		c.must("POST", "/networks/create", `{"Name":"NAME"}`)
		c.one(c.together("POST", "/networks/NAME/connect", `{"Container":"keeper"}`))
		c.holds(`"Name":"keeper"`, 1, "/networks/NAME")
		c.must("POST", "/networks/NAME/disconnect", `{"Container":"keeper"}`)
		c.must("DELETE", "/networks/NAME", "")
	},
	"POST /networks/{id}/disconnect": func(c *crowd) {
		c.must("POST", "/networks/create", `{"Name":"NAME"}`)
		c.must("POST", "/networks/NAME/connect", `{"Container":"keeper"}`)
		c.one(c.together("POST", "/networks/NAME/disconnect", `{"Container":"keeper"}`))
		c.holds(`"Name":"keeper"`, 0, "/networks/NAME")
		c.must("DELETE", "/networks/NAME", "")
	},
	"DELETE /networks/{id}": func(c *crowd) {
		c.must("POST", "/networks/create", `{"Name":"NAME"}`)
		c.one(c.together("DELETE", "/networks/NAME", ""))
		c.gone("/networks/NAME")
	},

	"POST /containers/create": func(c *crowd) {
		c.one(c.together("POST", "/containers/create?name=NAME", sleeper+"}"))
		c.count(1, "/containers/json?all=1&filters=", `{"label":["of=NAME"]}`)
		c.must("DELETE", "/containers/NAME", "")
	},
	"POST /containers/prune": func(c *crowd) {
		for i := range 2 {
			at := fmt.Sprintf("/containers/NAME-%d", i)
			c.must("POST", fmt.Sprintf("/containers/create?name=NAME-%d", i), sleeper+"}")
			c.must("POST", at+"/start", "")
			c.must("POST", at+"/stop", "")
		}
		c.pruned(2, c.together("POST", "/containers/prune?filters="+url.QueryEscape(`{"label":["of=NAME"]}`), ""))
	},
	"POST /containers/{id}/start": func(c *crowd) {
		c.must("POST", "/containers/create?name=NAME", strings.Replace(sleeper, `"sleep","1000000"`, `"sh","-c","echo x >>/ran; exec sleep 1000000"`, 1)+"}")
		all := c.together("POST", "/containers/NAME/start", "")
		if got := codes(all); got[204] == 0 || got[204]+got[304] != c.n {
			c.errorf("%v", all)
		}
		c.ranOnce(c.name, "/ran")
		c.must("DELETE", "/containers/NAME?force=1", "")
	},
	"POST /containers/{id}/stop": stopCase("/containers/NAME/stop"),
	"POST /containers/{id}/kill": stopCase("/containers/NAME/kill"),
	"POST /containers/{id}/restart": func(c *crowd) {
		c.startContainer()
		c.each(204, c.together("POST", "/containers/NAME/restart", ""))
		c.holds(`"Running":true`, 1, "/containers/NAME/json")
		c.must("DELETE", "/containers/NAME?force=1", "")
	},
	"POST /containers/{id}/pause": func(c *crowd) {
		c.startContainer()
		c.one(c.together("POST", "/containers/NAME/pause", ""))
		c.holds(`"Paused":true`, 1, "/containers/NAME/json")
		c.must("DELETE", "/containers/NAME?force=1", "")
	},
	"POST /containers/{id}/unpause": func(c *crowd) {
		c.startContainer()
		c.must("POST", "/containers/NAME/pause", "")
		c.one(c.together("POST", "/containers/NAME/unpause", ""))
		c.holds(`"Paused":false`, 1, "/containers/NAME/json")
		c.must("DELETE", "/containers/NAME?force=1", "")
	},
	"POST /containers/{id}/rename": func(c *crowd) {
		for i := range c.n {
			c.must("POST", fmt.Sprintf("/containers/create?name=NAME-%d", i), sleeper+"}")
		}
		c.one(c.together("POST", "/containers/NAME-EACH/rename?name=NAME", ""))
		c.count(c.n, "/containers/json?all=1&filters=", `{"label":["of=NAME"]}`)
		c.count(1, "/containers/json?all=1&filters=", `{"name":["^/NAME$"]}`)
	},
	"POST /containers/{id}/update": func(c *crowd) {
		c.must("POST", "/containers/create?name=NAME", sleeper+"}")
		c.each(200, c.together("POST", "/containers/NAME/update", `{"CpuShares":100EACH,"PidsLimit":100EACH}`))
		_, raw := c.ask("GET", "/containers/NAME/json", "")
		var got struct {
			HostConfig struct{ CPUShares, PidsLimit int }
		}
		if err := json.Unmarshal(raw, &got); err != nil || got.HostConfig.CPUShares < 1000 || got.HostConfig.CPUShares != got.HostConfig.PidsLimit {
			c.errorf("parts of two updates: %+v %v", got, err)
		}
		c.must("DELETE", "/containers/NAME", "")
	},
	"DELETE /containers/{id}": func(c *crowd) {
		c.startContainer()
		if got := codes(c.together("DELETE", "/containers/NAME?force=1", "")); got[204] == 0 || got[204]+got[404]+got[409] != c.n {
			c.errorf("%v", got)
		}
		c.gone("/containers/NAME/json")
	},
	"PUT /containers/{id}/archive": func(c *crowd) {
		c.must("POST", "/containers/create?name=NAME", sleeper+"}")
		c.each(200, c.together("PUT", "/containers/NAME/archive?path=/", "tar"))
		for i := range c.n {
			if code, _ := c.ask("HEAD", fmt.Sprintf("/containers/NAME/archive?path=/file-%d", i), ""); code != 200 {
				c.errorf("file-%d is lost: %d", i, code)
			}
		}
		c.must("DELETE", "/containers/NAME", "")
	},
	"POST /containers/{id}/exec": func(c *crowd) {
		ids := map[string]bool{}
		for _, a := range c.together("POST", "/containers/keeper/exec", `{"Cmd":["true"]}`) {
			ids[a.id()] = true
		}
		if len(ids) != c.n {
			c.errorf("%d calls made the commands %v", c.n, ids)
		}
	},
	"POST /exec/{id}/start": func(c *crowd) {
		exec := answer201(c.must("POST", "/containers/keeper/exec", `{"Cmd":["sh","-c","echo x >>/NAME"]}`)).id()
		c.one(c.together("POST", "/exec/"+exec+"/start", `{"Detach":true}`))
		c.ranOnce("keeper", "/"+c.name)
	},

	"POST /swarm/init": func(c *crowd) {
		c.must("POST", "/swarm/leave?force=1", "")
		c.one(c.together("POST", "/swarm/init", `{"ListenAddr":"0.0.0.0:2377","AdvertiseAddr":"eth0"}`))
		c.ready()
	},
	"POST /swarm/leave": func(c *crowd) {
		c.one(c.together("POST", "/swarm/leave?force=1", ""))
		c.must("POST", "/swarm/init", `{"ListenAddr":"0.0.0.0:2377","AdvertiseAddr":"eth0"}`)
		c.ready()
	},
	"POST /swarm/update":      func(c *crowd) { c.edits("/swarm", "/swarm/update") },
	"POST /nodes/{id}/update": func(c *crowd) { c.edits("/nodes/m1", "/nodes/m1/update") },
	"DELETE /nodes/{id}": func(c *crowd) {
		if got := codes(c.together("DELETE", "/nodes/m1?force=1", "")); got[200]+got[204] > 0 {
			c.errorf("the only manager was removed: %v", got)
		}
		c.holds(`"Hostname":"m1"`, 1, "/nodes")
	},
	"POST /services/create":      createCase("/services", idle),
	"POST /services/{id}/update": updateCase("/services", idle),
	"DELETE /services/{id}":      removeCase("/services", idle),
	"POST /secrets/create":       createCase("/secrets", payload),
	"POST /secrets/{id}/update":  updateCase("/secrets", payload),
	"DELETE /secrets/{id}":       removeCase("/secrets", payload),
	"POST /configs/create":       createCase("/configs", payload),
	"POST /configs/{id}/update":  updateCase("/configs", payload),
	"DELETE /configs/{id}":       removeCase("/configs", payload),

	"POST /skep/stacks/{name}/seal": func(c *crowd) {
		c.each(200, c.together("POST", "/skep/stacks/NAME/seal", `{"Add":{"HostNames":["NAME-EACH.test"]}}`))
		c.holds(`.test"`, c.n, "/skep/seals")
		c.must("DELETE", "/skep/stacks/NAME/seal", "")
	},
	"POST /skep/stacks/{name}/values": func(c *crowd) {
		c.each(200, c.together("POST", "/skep/stacks/NAME/values", `{"Variables":{"VEACH":"stored"}}`))
		c.holds("stored", c.n, "/skep/stacks/NAME/values")
	},
	"POST /skep/stacks/{name}/settings": func(c *crowd) {
		c.each(200, c.together("POST", "/skep/stacks/NAME/settings", `{"AddHostNames":["added-EACH.test"]}`))
		c.holds(`.test"`, c.n, "/skep/stacks/NAME/settings")
	},
	"POST /skep/stacks/{name}/expiry": func(c *crowd) {
		c.each(200, c.together("POST", "/skep/stacks/NAME/expiry", `{"After":3600000000000}`))
		c.holds("Expires", 1, "/skep/stacks/NAME/values")
	},
	"POST /skep/stacks/{name}/remove":         followedCase("POST", "remove", "{}", 200),
	"POST /skep/stacks/{name}/purge":          followedCase("POST", "purge", `{"DryRun":true}`, 200),
	"POST /skep/stacks/{name}/restore-values": followedCase("POST", "restore-values", "{}", 404),
	"POST /skep/stacks/{name}/draft": func(c *crowd) {
		c.each(200, c.together("POST", "/skep/stacks/NAME/draft", closedRepository))
		c.holds(`"`+c.name+`"`, 1, "/skep/follows")
		c.must("DELETE", "/skep/stacks/NAME/follow", "")
	},
	"POST /skep/stacks/{name}/follow": func(c *crowd) {
		c.each(200, c.together("POST", "/skep/stacks/NAME/follow", closedRepository))
		c.holds(`"`+c.name+`"`, 1, "/skep/follows")
		c.must("DELETE", "/skep/stacks/NAME/follow", "")
	},
	"DELETE /skep/stacks/{name}/follow": func(c *crowd) {
		c.must("POST", "/skep/stacks/NAME/follow", closedRepository)
		c.one(c.together("DELETE", "/skep/stacks/NAME/follow", ""))
	},
	"POST /skep/stacks/{name}/redeploy":      followedCase("POST", "redeploy", "", 200),
	"POST /skep/stacks/{name}/maintenance":   followedCase("POST", "maintenance", "{}", 200),
	"DELETE /skep/stacks/{name}/maintenance": followedCase("DELETE", "maintenance", "", 200),
	"POST /skep/stacks/{name}/pause":         followedCase("POST", "pause", "", 200),
	"DELETE /skep/stacks/{name}/pause":       followedCase("DELETE", "pause", "", 200),
	"POST /skep/stacks/{name}/commit":        followedCase("POST", "commit", "{}", 409),
	"POST /skep/stacks/{name}/cancel":        followedCase("POST", "cancel", "", 409),
	"POST /skep/stacks/{name}/check":         followedCase("POST", "check", "", 404),
	"POST /skep/stacks/{name}/accept":        followedCase("POST", "accept", "", 404),
	"POST /skep/stacks/{name}/revisions":     submitTogether,
	"POST /skep/stacks/{name}/poll":          followedCase("POST", "poll", "", 200),
	"DELETE /skep/stacks/{name}/seal": func(c *crowd) {
		c.must("POST", "/skep/stacks/NAME/seal", "{}")
		c.one(c.together("DELETE", "/skep/stacks/NAME/seal", ""))
		c.holds(c.name, 0, "/skep/seals")
	},
}

const (
	idle    = `{"Name":"NAME","TaskTemplate":{"ContainerSpec":{"Image":"busybox"}},"Mode":{"Replicated":{"Replicas":0}}}`
	payload = `{"Name":"NAME","Data":"eA=="}`
)

// submitTogether checks that revisions which arrive together get numbers of their own, and that the last one serves.
func submitTogether(c *crowd) {
	spec, _ := (&revision.Content{Number: 1, Stack: &stacktypes.Stack{Name: c.name}}).Spec()
	body, _ := json.Marshal(skepapi.Submission{Cause: cluster.ByHand, Content: &spec, OrderOptions: cluster.OrderOptions{Prune: true}})
	c.each(200, c.together("POST", "/skep/stacks/NAME/revisions", string(body)))

	var h skepapi.History
	c.api.Fleet.Eventually("the last revision serves", func() string {
		h = skepapi.History{}
		raw := c.must("GET", "/skep/stacks/NAME/revisions", "")
		if json.Unmarshal(raw, &h) != nil || h.Revisions.Newest().Phase != cluster.Served {
			return string(raw)
		}
		return ""
	})

	configs := map[string]bool{}
	for i, r := range h.Revisions {
		if r.Number != i+1 || r.Phase != cluster.Served && r.Phase != cluster.Superseded {
			c.errorf("revision %d has the number %d and the phase %s", i+1, r.Number, r.Phase)
		}
		configs[r.ConfigID] = true
	}

	for id := range configs {
		c.must("DELETE", "/configs/"+id, "")
	}
}

func createCase(noun, spec string) func(*crowd) {
	return func(c *crowd) {
		c.one(c.together("POST", noun+"/create", spec))
		c.count(1, noun+"?filters=", `{"name":["NAME"]}`)
		c.must("DELETE", noun+"/NAME", "")
	}
}

func updateCase(noun, spec string) func(*crowd) {
	return func(c *crowd) {
		c.must("POST", noun+"/create", spec)
		c.edits(noun+"/NAME", noun+"/NAME/update")
		c.must("DELETE", noun+"/NAME", "")
	}
}

func removeCase(noun, spec string) func(*crowd) {
	return func(c *crowd) {
		c.must("POST", noun+"/create", spec)
		c.one(c.together("DELETE", noun+"/NAME", ""))
		c.gone(noun + "/NAME")
	}
}

// stopCase tests a route that stops a container. A call may fail only because another was first.
func stopCase(path string) func(*crowd) {
	return func(c *crowd) {
		c.startContainer()
		if got := codes(c.together("POST", path, "")); got[204] == 0 || got[204]+got[304]+got[409] != c.n {
			c.errorf("%v", got)
		}
		c.api.Fleet.Eventually("it has ended", func() string {
			if _, raw := c.ask("GET", "/containers/NAME/json", ""); !strings.Contains(string(raw), `"Running":false`) {
				return string(raw)
			}
			return ""
		})
		c.must("DELETE", "/containers/NAME", "")
	}
}

// crowd is n clients that send the same request at once. In a request, NAME is replaced by the
// crowd's unique name and EACH by the client's number.
type crowd struct {
	api  *apiclient.Raw
	n    int
	name string
	rng  *rand.Rand
}

type answer201 []byte

func (a answer201) id() string { return reply{raw: a}.id() }

// reply is the response that one client received.
type reply struct {
	code int
	raw  []byte
}

func (r reply) String() string { return fmt.Sprintf("%d %.200s", r.code, r.raw) }

func (r reply) id() string {
	var made struct{ ID string }
	json.Unmarshal(r.raw, &made)
	return made.ID
}

func codes(all []reply) map[int]int {
	n := map[int]int{}
	for _, r := range all {
		n[r.code]++
	}
	return n
}

func (c *crowd) errorf(format string, args ...any) {
	c.api.Fleet.T.Helper()
	c.api.Fleet.T.Errorf("%d at once: %s", c.n, fmt.Sprintf(format, args...))
}

// try sends one request. It may be called from any goroutine.
func (c *crowd) try(method, path, body string, i int) (reply, error) {
	fill := strings.NewReplacer("NAME", c.name, "EACH", strconv.Itoa(i)).Replace
	var content io.Reader = http.NoBody
	if body != "" {
		content = strings.NewReader(fill(body))
	}
	if body == "tar" {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		w.WriteHeader(&tar.Header{Name: fmt.Sprintf("file-%d", i), Mode: 0o600})
		w.Close()
		content = &b
	}
	req, err := http.NewRequest(method, "http://d"+fill(path), content)
	if err != nil {
		return reply{}, err
	}
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := c.api.HTTP.Do(req)
	if err != nil {
		return reply{}, err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, 8<<20))
	return reply{resp.StatusCode, raw}, err
}

func (c *crowd) ask(method, path, body string) (int, []byte) {
	c.api.Fleet.T.Helper()
	r, err := c.try(method, path, body, 0)
	if err != nil {
		c.api.Fleet.T.Fatalf("%s %s: %v", method, path, err)
	}
	return r.code, r.raw
}

func (c *crowd) must(method, path, body string) []byte {
	c.api.Fleet.T.Helper()
	code, raw := c.ask(method, path, body)
	if code/100 != 2 {
		c.api.Fleet.T.Fatalf("%s %s %s: %d %s", method, path, body, code, raw)
	}
	return raw
}

// together sends the request from all clients at once, up to a millisecond apart.
func (c *crowd) together(method, path, body string) []reply {
	c.api.Fleet.T.Helper()
	all, errs := make([]reply, c.n), make([]error, c.n)
	var clients sync.WaitGroup
	begin := make(chan struct{})
	for i := range c.n {
		late := time.Duration(c.rng.IntN(1000)) * time.Microsecond
		clients.Go(func() {
			<-begin
			time.Sleep(late)
			all[i], errs[i] = c.try(method, path, body, i)
		})
	}
	close(begin)
	clients.Wait()
	for i, err := range errs {
		if err != nil {
			c.api.Fleet.T.Fatalf("%s %s: %v", method, path, err)
		}
		if all[i].code >= 500 && all[i].code != 503 {
			c.errorf("%s %s: %s", method, path, all[i])
		}
	}
	return all
}

// one checks that exactly one call succeeded.
func (c *crowd) one(all []reply) {
	c.api.Fleet.T.Helper()
	good := 0
	for _, r := range all {
		if r.code/100 == 2 {
			good++
		}
	}
	if good != 1 {
		c.errorf("%d calls succeeded, want one: %v", good, all)
	}
}

func (c *crowd) each(code int, all []reply) {
	c.api.Fleet.T.Helper()
	if codes(all)[code] != c.n {
		c.errorf("all are to be told %d: %v", code, all)
	}
}

// count checks that a list has n entries.
func (c *crowd) count(n int, path, filter string) {
	c.api.Fleet.T.Helper()
	raw := c.must("GET", path+url.QueryEscape(strings.ReplaceAll(filter, "NAME", c.name)), "")
	var list []any
	if json.Unmarshal(raw, &list) != nil {
		var volumes struct{ Volumes []any }
		if err := json.Unmarshal(raw, &volumes); err != nil {
			c.api.Fleet.T.Fatal(err)
		}
		list = volumes.Volumes
	}
	if len(list) != n {
		c.errorf("%s%s lists %d, want %d", path, filter, len(list), n)
	}
}

func (c *crowd) holds(text string, times int, path string) {
	c.api.Fleet.T.Helper()
	if raw := c.must("GET", path, ""); strings.Count(string(raw), text) != times {
		c.errorf("%s holds %s not %d times: %s", path, text, times, raw)
	}
}

func (c *crowd) gone(path string) {
	c.api.Fleet.T.Helper()
	if code, raw := c.ask("GET", path, ""); code != 404 {
		c.errorf("%s is still there: %d %s", path, code, raw)
	}
}

// ranOnce checks that a command ran once. The command appends a line to file on each run.
func (c *crowd) ranOnce(container, file string) {
	c.api.Fleet.T.Helper()
	var lines string
	c.api.Fleet.Eventually("the command has run", func() string {
		lines = c.api.Fleet.Try(c.api.Machine, "exec "+container+" cat "+file).Out
		if lines == "" {
			return "it has written nothing"
		}
		return ""
	})
	if lines != "x\n" {
		c.errorf("the command ran as often as there are lines:\n%s", lines)
	}
}

// pruned checks that each of n objects is reported as removed exactly once.
func (c *crowd) pruned(n int, all []reply) {
	c.api.Fleet.T.Helper()
	times := map[string]int{}
	for _, r := range all {
		var report map[string]any
		if err := json.Unmarshal(r.raw, &report); err != nil || r.code != 200 {
			c.errorf("%s: %v", r, err)
		}
		for _, v := range report {
			removed, _ := v.([]any)
			for _, name := range removed {
				times[fmt.Sprint(name)]++
			}
		}
	}
	if len(times) != n || slices.Max(slices.Collect(maps.Values(times))) != 1 {
		c.errorf("%d things are to be removed once each: %v", n, times)
	}
}

// startContainer creates and starts the crowd's container.
func (c *crowd) startContainer() {
	c.api.Fleet.T.Helper()
	c.must("POST", "/containers/create?name=NAME", sleeper+"}")
	c.must("POST", "/containers/NAME/start", "")
}

// ready waits until the swarm can be written to.
func (c *crowd) ready() {
	c.api.Fleet.T.Helper()
	c.api.Fleet.Eventually("the swarm is ready", func() string {
		if code, raw := c.ask("GET", "/nodes/m1", ""); code != 200 || !strings.Contains(string(raw), `"State":"ready"`) {
			return fmt.Sprintf("%d %s", code, raw)
		}
		return ""
	})
}

// edits has each client add its own label by read-modify-write, retrying on a version conflict. No
// label may be lost.
func (c *crowd) edits(object, update string) {
	c.api.Fleet.T.Helper()
	errs := make([]error, c.n)
	var clients sync.WaitGroup
	for i := range c.n {
		clients.Go(func() { errs[i] = c.edit(object, update, i) })
	}
	clients.Wait()
	var now struct {
		Spec struct{ Labels map[string]string }
	}
	if err := json.Unmarshal(c.must("GET", object, ""), &now); err != nil {
		c.api.Fleet.T.Fatal(err)
	}
	for i, err := range errs {
		if label := fmt.Sprintf("%s-%d", c.name, i); err != nil || now.Spec.Labels[label] != "x" {
			c.errorf("%s is not among %v: %v", label, now.Spec.Labels, err)
		}
	}
}

func (c *crowd) edit(object, update string, i int) error {
	for end := time.Now().Add(fleet.Patience); ; {
		r, err := c.try("GET", object, "", i)
		if err != nil || r.code != 200 {
			return fmt.Errorf("%s: %s %w", object, r, err)
		}
		var have struct {
			Version struct{ Index uint64 }
			Spec    map[string]any
		}
		if err := json.Unmarshal(r.raw, &have); err != nil {
			return err
		}
		labels, _ := have.Spec["Labels"].(map[string]any)
		if labels == nil {
			labels = map[string]any{}
		}
		labels[fmt.Sprintf("%s-%d", c.name, i)] = "x"
		have.Spec["Labels"] = labels
		spec, err := json.Marshal(have.Spec)
		if err != nil {
			return err
		}
		r, err = c.try("POST", fmt.Sprintf("%s?version=%d", update, have.Version.Index), string(spec), i)
		if err != nil || r.code == 200 {
			return err
		}
		if !strings.Contains(string(r.raw), "out of sequence") || time.Now().After(end) {
			return fmt.Errorf("%s: %s", update, r)
		}
	}
}

// followedCase sends a request about a stack whose repository cannot be read.
func followedCase(method, route, body string, status int) func(*crowd) {
	return func(c *crowd) {
		c.must("POST", "/skep/stacks/NAME/follow", closedRepository)
		c.each(status, c.together(method, "/skep/stacks/NAME/"+route, body))
		c.must("DELETE", "/skep/stacks/NAME/follow", "")
	}
}
