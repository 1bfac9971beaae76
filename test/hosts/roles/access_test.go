//go:build root

package roles

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestAccess gives a client on the network and the clients of a socket a part of the API, and takes it away again
// while they are connected.
func TestAccess(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "m2")
	f.Env = []string{"DOCKER_CONFIG=" + t.TempDir()} // has the contexts
	f.Swarm([]string{"m1", "m2"}, nil)
	f.Load("busybox", "m1", "m2")
	for _, stack := range []string{"shop", "bank"} {
		f.Do("m1", "service create -d -q --no-resolve-image --name "+stack+"_web --env PASSWORD=hunter2 --label com.docker.stack.namespace="+stack+" busybox:1 sleep 1000")
	}
	docker := func(args string, more ...string) fleet.Result {
		t.Helper()
		return f.Exec(nil, "docker", append(strings.Fields("--context shop-operator "+args), more...)...)
	}
	is := func(r fleet.Result, exit int, words string) {
		t.Helper()
		if r.Exit != exit || !strings.Contains(r.Out+r.Err, words) {
			t.Errorf("exit %d, want %d and %q:\n%s%s", r.Exit, exit, words, r.Out, r.Err)
		}
	}

	f.Refused(1, "turn it on with 'skep access enable'", "m1", "access create shop-operator --role operate --stack shop")
	f.Do("m1", "access enable")
	out := f.Do("m1", "access create shop-operator --role operate --stack shop --address "+f.IP("m2")+":2376")
	token := out[strings.Index(out, "skep_"):]
	token = token[:strings.IndexByte(token, '\n')]
	f.Eventually("the docker command reaches the other manager", func() string {
		if r := docker("service ls --format {{.Name}}"); r.Out != "shop_web\n" {
			return r.Out + r.Err
		}
		return ""
	})
	is(docker("service scale -d shop_web=2"), 0, "")
	f.Running("m1", "shop_web", 2)
	is(docker("exec shop_web.1 echo inside"), 0, "inside") // one of them is on the other node
	is(docker("exec shop_web.2 echo inside"), 0, "inside")
	is(docker("exec bank_web.1 echo inside"), 1, "No such container: bank_web.1")
	is(docker("service rm bank_web"), 1, "service bank_web not found")
	is(docker("node update --availability drain m1"), 1, "needs the role admin for the whole swarm")
	is(docker("service create --no-resolve-image --name shop_x --mount type=bind,source=/etc,target=/x busybox:1"), 1, "the host path /etc needs the role admin")
	is(docker("service create -d --no-resolve-image --name shop_x --mount",
		"src=shop_h,dst=/h,volume-opt=type=tmpfs,volume-opt=o={{print `bind`}},volume-opt=device=/etc", "busybox:1"),
		1, "a template in the volume option o needs the role admin")
	is(docker("run --rm busybox:1 echo hello"), 0, "hello")
	curl := func() string {
		return f.Exec(nil, "curl", "-s", "-k", "-H", "Authorization: Bearer "+token, "https://"+f.IP("m1")+":2376/services").Out
	}
	if got := curl(); !strings.Contains(got, "shop_web") || strings.Contains(got, "bank") {
		t.Errorf("by token: %s", got)
	}

	events := exec.Command("docker", "--context", "shop-operator", "events")
	events.Env = append(os.Environ(), f.Env...)
	if err := events.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- events.Wait() }()
	defer events.Process.Kill()
	f.Do("m1", "access rm shop-operator")
	f.Eventually("the client is refused by both managers", func() string {
		if r := docker("service ls"); r.Exit == 0 {
			return r.Out
		}
		return strings.TrimPrefix(curl(), `{"message":"the API needs a client certificate or a token that has not expired and was not replaced: 'skep access create' makes them"}`+"\n")
	})
	f.Eventually("its stream has ended", func() string {
		if len(ended) == 0 {
			return "docker events goes on"
		}
		return ""
	})
	f.Eventually("the audit log has the changes of both managers", func() string {
		log := f.Do("m1", "access log")
		for _, want := range []string{
			`m2 shop-operator from [\d.:]+ POST /services/`, `m2 shop-operator from [\d.:]+ DELETE /services/bank_web: 404`,
			`m1 uid 0 \(root\) DELETE /skep/access/shop-operator: 204`,
		} {
			if !regexp.MustCompile(want).MatchString(log) {
				return want + " is not in\n" + log
			}
		}
		return ""
	})

	socket := filepath.Join(f.Root, "m1", "read.sock")
	f.Do("m1", "access socket --role read --stack shop "+socket)
	look := func(line string) fleet.Result {
		return f.Exec([]string{"DOCKER_HOST=unix://" + socket}, "docker", strings.Fields(line)...)
	}
	reads := func() {
		t.Helper()
		is(look("service ls --format {{.Name}}"), 0, "shop_web")
		is(look("service inspect shop_web --format {{.Spec.TaskTemplate.ContainerSpec.Env}}"), 0, "[PASSWORD=<hidden>]")
		is(look("service inspect bank_web"), 1, "no such service: bank_web")
		is(look("service scale -d shop_web=1"), 1, "needs the role operate: "+socket+" has the role read for the stack shop")
	}
	reads()
	f.Skep("machine", "stop", "m1")
	f.Skep("machine", "start", "m1")
	f.Eventually("the manager is back", func() string { return f.Try("m1", "node ls").Err })
	reads()
	if list := f.Do("m1", "access ls"); !strings.Contains(list, socket) {
		t.Error(list)
	}
	f.Do("m1", "access rm "+socket)
	if _, err := os.Stat(socket); !os.IsNotExist(err) {
		t.Errorf("the socket is still there: %v", err)
	}
}
