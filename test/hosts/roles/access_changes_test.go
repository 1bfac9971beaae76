//go:build root

package roles

import (
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestAccessUpdatesAndAuditLog(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "m2")
	f.Swarm([]string{"m1", "m2"}, nil)
	f.Do("m1", "access enable")
	t.Run("new rights hold at once", func(t *testing.T) { updatesOfRights(f.In(t)) })
	t.Run("commands", func(t *testing.T) { accessCommands(f.In(t)) })
}

func accessCommands(f *fleet.Fleet) {
	f.Env = []string{"DOCKER_CONFIG=" + f.T.TempDir()}
	f.Refused(1, "--stack: the name is empty", "m1", "access create all --role operate --stack=")
	f.Says(f.IP("m1")+":2376", "m1", "access create kim --role operate --host-path /run/lock --address "+f.IP("m1"))
	f.Do("m1", "access create lee --role operate --address "+f.IP("m1"))
	if r := f.Exec(f.Env, fleet.SkepBin(), "--context", "lee", "config", "create", "lees", f.File("x")); r.Exit != 0 {
		f.T.Fatalf("%+v", r)
	}
	withConfig := fleet.CreateQuiet + "--name takes --replicas 0 --config lees --mount type=bind,src=/run/lock,dst=/l skep/whoami"
	f.Refused(1, "was written by lee", "m1", withConfig)
	f.Do("m1", "access update lee --host-path-add /run/lock")
	f.Do("m1", withConfig)
	f.Do("m1", "service rm takes")
	f.Do("m1", "access rm lee")
	f.Do("m1", "access create lee --no-context --role operate --host-path /run/lock")
	f.Refused(1, "was written by lee", "m1", withConfig)
	f.Do("m1", "access rm lee")
	create := strings.Fields("--context kim " + fleet.CreateQuiet + "--name kims --replicas 0 --mount type=bind,src=/run/lock,dst=/l skep/whoami")
	if r := f.Exec(f.Env, fleet.SkepBin(), create...); r.Exit != 0 {
		f.T.Fatalf("%+v", r)
	}
	f.Refused(1, "typo", "m1", "access rm typo kim")
	if out := f.Try("m1", "doctor").Out; !strings.Contains(out, "kims") {
		f.T.Errorf("doctor does not name the service of a client that is gone:\n%s", out)
	}
	f.Do("m1", "service rm kims")
}

func updatesOfRights(f *fleet.Fleet) {
	for _, stack := range []string{"shop", "bank"} {
		f.Do("m1", "service create -d -q --no-resolve-image --replicas 0 --name "+stack+"site --label com.docker.stack.namespace="+stack+" busybox:1")
	}
	const rights = " --role read --stack shop --host-name shop.example.test"
	token := f.Do("m2", "access create team --no-context -q"+rights)
	socket := filepath.Join(f.Root, "m2", "team.sock")
	f.Do("m2", "access socket "+socket+rights)
	file, _ := os.Stat(socket)
	browser := apiclient.OnNetwork(f, "m1", "")
	signIn, err := http.NewRequest("POST", browser.URL+"/ui/sign-in", strings.NewReader(url.Values{"token": {token}}.Encode()))
	if err != nil {
		f.T.Fatal(err)
	}
	signIn.Header = http.Header{"Origin": {browser.URL}, "Content-Type": {"application/x-www-form-urlencoded"}}
	resp, err := browser.HTTP.Do(signIn)
	if err != nil {
		f.T.Fatal(err)
	}
	resp.Body.Close()
	sees := func(c *apiclient.Client, path, own, other string) {
		f.T.Helper()
		if got := c.Expect(200, "GET", path, ""); !strings.Contains(got, own) || strings.Contains(got, other) {
			f.T.Errorf("%s: want %s without %s:\n%.3000s", path, own, other, got)
		}
	}
	sees(browser, "/ui/services", "shopsite", "banksite")
	for name, c := range map[string]*apiclient.Client{"team": apiclient.OnNetwork(f, "m1", token), socket: apiclient.OnSocket(f, socket)} {
		update := "access update " + name
		sees(c, "/services", "shopsite", "banksite")
		c.Expect(403, "DELETE", "/configs/none", "")
		ended := c.Stream("/events")
		f.Refused(1, "add --whole-swarm", "m2", update+" --stack-rm shop")
		f.Refused(1, "add --any-host-name", "m2", update+" --host-name-rm shop.example.test")
		f.Refused(1, "not found", "m2", update+"2 --role logs")
		got := f.Do("m2", update+" --role operate --stack-rm shop --stack-add bank --label-add a=b --host-path-add /srv --host-name-add *.bank.test")
		if want := name + " has the role operate for stack bank, a=b\nHost names: shop.example.test, *.bank.test\nHost paths: /srv\nDevices: none"; got != want {
			f.T.Errorf("got\n%s\nwant\n%s", got, want)
		}
		f.Eventually("the stream with the old rights has ended", func() string {
			select {
			case <-ended:
				return ""
			default:
				return "it goes on"
			}
		})
		sees(c, "/services", "banksite", "shopsite")
		c.Expect(404, "DELETE", "/configs/none", "")
		c.Expect(403, "POST", "/skep/access/update", `{"Name":"team","Role":"admin"}`)
	}
	sees(browser, "/ui/services", "banksite", "shopsite")
	if now, err := os.Stat(socket); err != nil || !os.SameFile(file, now) {
		f.T.Errorf("the socket was replaced: %v", err)
	}
	if list := f.Do("m2", "access ls"); strings.Count(list, "shop.example.test, *.bank.test") != 2 {
		f.T.Error(list)
	}
	f.Do("m1", "access update team --whole-swarm --any-host-name")
	sees(browser, "/ui/services", "shopsite", "no_such_service")
	f.Eventually("the audit log has the change", func() string {
		if log := f.Do("m1", "access log"); !strings.Contains(log, "(team --whole-swarm --any-host-name): 200") {
			return log
		}
		return ""
	})
}
