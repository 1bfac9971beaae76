//go:build root

package operations

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestLogsOutliveADeploy reads the logs of tasks that the managers have forgotten.
func TestLogsOutliveADeploy(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"}, "--task-history-limit=1")
	f.Load("busybox", "m1", "w1")
	create := func(stack string) {
		f.Do("m1", "service create -d --name web --constraint node.hostname==w1 --stop-signal KILL -e V="+stack+"0 "+
			"--label com.docker.stack.namespace="+stack+fleet.QuickUpdates+"busybox sh -c", "echo start $V; echo panic $V >&2; sleep 3600")
		f.Running("m1", "web", 1)
	}
	client := func(role, stack string) (host string) {
		socket := filepath.Join(f.Root, "m1", role+stack+".sock")
		f.Do("m1", "access socket --role "+role+" --stack "+stack+" "+socket)
		return "-H unix://" + socket + " "
	}
	shows := func(line string, want ...string) {
		t.Helper()
		f.Eventually(line, func() string {
			r := f.Try("m1", line)
			got := regexp.MustCompile(`(?m)^web\.1\.\w{12}@w1 +\| `).ReplaceAllString(r.Out+r.Err, "> ")
			if r.Exit != 0 || got != "> "+strings.Join(want, "\n> ")+"\n" {
				return fmt.Sprintf("%+v", r)
			}
			return ""
		})
	}
	create("shop")
	for _, version := range []string{"shop1", "shop2", "shop3"} {
		f.Do("m1", "service update -q --env-add V="+version+" web")
	}
	f.Eventually("the first containers are removed", func() string {
		if ids := strings.Fields(f.Do("w1", "ps -aq")); len(ids) > 2 {
			return fmt.Sprint(ids)
		}
		return ""
	})
	daemons.Restart(f, "w1", "KILL")
	all := []string{"start shop0", "start shop1", "start shop2", "start shop3", "panic shop0", "panic shop1", "panic shop2", "panic shop3"}
	own, reader, other := client("logs", "shop"), client("read", "shop"), client("logs", "bank")
	for _, f.CLI = range []string{"docker", "skep"} {
		shows("service logs --since 1h web", all...)
		shows(own+"service logs web", all...)
	}
	shows("service logs --grep ^pa.*[01]$ web", "panic shop0", "panic shop1")
	shows(own+"service logs --grep start.shop[012] --tail 2 --since 1h web", "start shop1", "start shop2")
	shows("service logs --grep panic "+f.Running("m1", "web", 1)[0].ID, "panic shop3")
	f.Refused(1, "missing closing )", "m1", "service logs --grep ( web")
	f.Refused(1, "role logs", "m1", reader+"service logs --grep panic web")
	for _, path := range []string{"/skep/services/web/logs", "/skep/tasks/" + f.Running("m1", "web", 1)[0].ID + "/logs"} {
		resp, err := apiclient.OnSocket(f, strings.TrimSpace(strings.TrimPrefix(other, "-H unix://"))).Send("GET", path+"?stdout=1&grep=s", "")
		if err != nil {
			t.Fatal(err)
		}
		if resp.Body.Close(); resp.StatusCode != 404 {
			t.Errorf("%s for another stack: %s", path, resp.Status)
		}
	}
	f.Refused(1, "whole swarm", "m1", own+"system df --nodes")

	f.Do("m1", "service rm web")
	f.Eventually("its containers are removed", func() string { return f.Do("w1", "ps -aq") })
	create("bank")
	shows(other+"service logs web", "start bank0", "panic bank0")
}

// TestNewInstallationsRotateLogs compares a new data root with one of an earlier version.
func TestNewInstallationsRotateLogs(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	files := func(options string) int {
		id := f.Do("m1", "run -d "+options+" busybox sh -c", "yes $(printf %01000d 0) | head -n 35000")
		f.Do("m1", "wait "+id)
		all, _ := filepath.Glob(filepath.Join(f.Disk("m1"), "containers", id, "*-json.log*"))
		return len(all)
	}
	const hint = "not rotated"
	if byDefault, explicit := files(""), files("--log-opt max-size=1g"); byDefault != 3 || explicit != 1 {
		t.Errorf("%d files by default, and %d with max-size", byDefault, explicit)
	}
	if out := f.Try("m1", "doctor").Out; strings.Contains(out, hint) {
		t.Error(out)
	}
	f.Inside("m1", "rm "+f.DataRoot("m1")+"/rotate-logs")
	daemons.Restart(f, "m1", "TERM")
	if n, out := files(""), f.Try("m1", "doctor").Out; n != 1 || !strings.Contains(out, hint) {
		t.Errorf("an existing installation has %d files:\n%s", n, out)
	}
}
