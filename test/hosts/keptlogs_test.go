package hosts

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestLogsOutliveADeploy reads the logs of tasks that the managers have forgotten.
func TestLogsOutliveADeploy(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1")
	f.swarm([]string{"m1"}, []string{"w1"}, "--task-history-limit=1")
	f.load("busybox", "m1", "w1")
	create := func(stack string) {
		f.do("m1", "service create -d --name web --constraint node.hostname==w1 --stop-signal KILL -e V="+stack+"0 "+
			"--label com.docker.stack.namespace="+stack+quickUpdates+"busybox sh -c", "echo start $V; echo panic $V >&2; sleep 3600")
		f.running("m1", "web", 1)
	}
	client := func(role, stack string) (host string) {
		socket := filepath.Join(f.root, "m1", role+stack+".sock")
		f.do("m1", "access socket --role "+role+" --stack "+stack+" "+socket)
		return "-H unix://" + socket + " "
	}
	shows := func(line string, want ...string) {
		t.Helper()
		f.eventually(line, func() string {
			r := f.try("m1", line)
			got := regexp.MustCompile(`(?m)^web\.1\.\w{12}@w1 +\| `).ReplaceAllString(r.out+r.err, "> ")
			if r.exit != 0 || got != "> "+strings.Join(want, "\n> ")+"\n" {
				return fmt.Sprintf("%+v", r)
			}
			return ""
		})
	}
	create("shop")
	for _, version := range []string{"shop1", "shop2", "shop3"} {
		f.do("m1", "service update -q --env-add V="+version+" web")
	}
	f.eventually("the first containers are removed", func() string {
		if ids := strings.Fields(f.do("w1", "ps -aq")); len(ids) > 2 {
			return fmt.Sprint(ids)
		}
		return ""
	})
	f.restartDaemon("w1", "KILL")
	all := []string{"start shop0", "start shop1", "start shop2", "start shop3", "panic shop0", "panic shop1", "panic shop2", "panic shop3"}
	own, reader, other := client("logs", "shop"), client("read", "shop"), client("logs", "bank")
	for _, f.cli = range []string{"docker", "skep"} {
		shows("service logs --since 1h web", all...)
		shows(own+"service logs web", all...)
	}
	shows("service logs --grep ^pa.*[01]$ web", "panic shop0", "panic shop1")
	shows(own+"service logs --grep start.shop[012] --tail 2 --since 1h web", "start shop1", "start shop2")
	shows("service logs --grep panic "+f.running("m1", "web", 1)[0].id, "panic shop3")
	f.refused(1, "missing closing )", "m1", "service logs --grep ( web")
	f.refused(1, "role logs", "m1", reader+"service logs --grep panic web")
	for _, path := range []string{"/skep/services/web/logs", "/skep/tasks/" + f.running("m1", "web", 1)[0].id + "/logs"} {
		resp, err := f.socketClient(strings.TrimSpace(strings.TrimPrefix(other, "-H unix://"))).send("GET", path+"?stdout=1&grep=s", "")
		if err != nil {
			t.Fatal(err)
		}
		if resp.Body.Close(); resp.StatusCode != 404 {
			t.Errorf("%s for another stack: %s", path, resp.Status)
		}
	}
	f.refused(1, "whole swarm", "m1", own+"system df --nodes")

	f.do("m1", "service rm web")
	f.eventually("its containers are removed", func() string { return f.do("w1", "ps -aq") })
	create("bank")
	shows(other+"service logs web", "start bank0", "panic bank0")
}

// TestNewInstallationsRotateLogs compares a new data root with one of an earlier version.
func TestNewInstallationsRotateLogs(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1")
	f.swarm([]string{"m1"}, nil)
	f.load("busybox", "m1")
	files := func(options string) int {
		id := f.do("m1", "run -d "+options+" busybox sh -c", "yes $(printf %01000d 0) | head -n 35000")
		f.do("m1", "wait "+id)
		all, _ := filepath.Glob(filepath.Join(f.disk("m1"), "containers", id, "*-json.log*"))
		return len(all)
	}
	const hint = "not rotated"
	if byDefault, explicit := files(""), files("--log-opt max-size=1g"); byDefault != 3 || explicit != 1 {
		t.Errorf("%d files by default, and %d with max-size", byDefault, explicit)
	}
	if out := f.try("m1", "doctor").out; strings.Contains(out, hint) {
		t.Error(out)
	}
	f.inside("m1", "rm "+f.data("m1")+"/rotate-logs")
	f.restartDaemon("m1", "TERM")
	if n, out := files(""), f.try("m1", "doctor").out; n != 1 || !strings.Contains(out, hint) {
		t.Errorf("an existing installation has %d files:\n%s", n, out)
	}
}

// TestGrepDuringAnUpgrade searches logs while the manager, and then only the worker, runs 1.0.0.
func TestGrepDuringAnUpgrade(t *testing.T) {
	t.Parallel()
	f, replace := fleetOf(t, release(t, releaseWithSigningGateways), []string{"m1", "w1"})
	f.swarm([]string{"m1"}, []string{"w1"})
	f.load("busybox", "w1")
	f.do("m1", "service create -d --no-resolve-image --name web --constraint node.hostname==w1 --stop-signal KILL busybox sh -c",
		"seq 30; sleep 3600")
	f.running("m1", "web", 1)
	const search = "service logs --raw --grep 5 --tail 2 web"
	f.refused(1, "or an older one", "m1", search)
	replace("m1")
	f.eventually("the manager searches", func() string {
		if r := f.try("m1", search); r != (result{out: "15\n25\n"}) {
			return fmt.Sprintf("%+v", r)
		}
		return ""
	})
	f.refused(1, "node w1 has not answered: it runs an older skep", "m1", "system df --nodes")
}
