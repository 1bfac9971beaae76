//go:build root

package sealed

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const dailyStack = `
services:
  db:
    image: busybox:1
    command: [sh, -c, "echo serving; exec sleep 3600"]
    init: true
    environment: {RELEASE: %s}
    volumes: [pg_data:/data]
    deploy:
      placement: {constraints: [node.role==worker]}
      update_config: {monitor: 1s}
      labels: {skep.keep-data: "true", skep.backup: "@yearly"}
volumes: {pg_data: {}}
`

// dailyClient is the client of a sealed stack.
type dailyClient struct{ tenant.Client }

func (c dailyClient) says(words, line string, more ...string) {
	c.Fleet.T.Helper()
	if out := c.Do(line, more...); !strings.Contains(out, words) {
		c.Fleet.T.Errorf("%s %q: want %q in:\n%s", line, more, words, out)
	}
}

var dailyWiderGrant = regexp.MustCompile(`access (update|create|socket)|--role|without --stack|--(stack|mount|host-path|device)-add`)

// refused runs a command that must fail with the words, and without the advice of a wider grant.
func (c dailyClient) refused(words, line string, more ...string) {
	c.Fleet.T.Helper()
	if r := c.Try(line, more...); r.Exit == 0 || !strings.Contains(r.Out+r.Err, words) || dailyWiderGrant.MatchString(r.Out+r.Err) {
		c.Fleet.T.Errorf("%s %q: want a refusal with %q and no wider grant, got %+v", line, more, words, r)
	}
}

// TestDailyWorkInASealedStack follows a client with the role operate, whose task runs on a worker.
func TestDailyWorkInASealedStack(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "m1", "w1")
	backups.AddShare(f, "m1")
	f.Do("m1", fleet.CreateQuiet+"--name bank_db --replicas 0 --backup @yearly --mount src=bank_data,dst=/data busybox:1")
	f.Do("m1", "stack seal shop --image busybox:1")
	shop := dailyClient{tenant.Of(f, "m1", "shop")}
	f.Do("m1", "access socket --role operate --stack shop "+shop.Socket)
	f.Do("m1", "access socket --role operate --stack bank "+tenant.Of(f, "m1", "bank").Socket)
	if out := f.Try("m1", "doctor").Out; !strings.Contains(out, "bank.sock") || strings.Contains(out, "shop.sock") {
		t.Errorf("doctor must name the unconfined socket alone:\n%s", out)
	}
	deploy := func(release string) {
		shop.Do("stack deploy --resolve-image never -c " + f.File(fmt.Sprintf(dailyStack, release)) + " shop")
	}
	if deploy("one"); t.Failed() {
		return
	}

	if r := shop.Try("status"); !strings.Contains(r.Out, "shop") || strings.Contains(r.Out, "bank") || r.Err != "" {
		t.Errorf("the status is %+v", r)
	}
	f.Eventually("the log has the first line", func() string {
		return fleet.Wants(1, strings.Count(shop.Do("service logs shop_db"), "serving"), "lines")
	})
	shop.says("serving", "stack logs shop")
	shop.Do("cp " + f.File("orders") + " shop_db:/data/file")
	shop.says("orders", "exec shop_db cat /data/file")
	shop.says("orders", "cp shop_db:/data/file -")
	shop.says("orders", "service run --volumes shop_db cat /data/file")

	shop.Do("exec shop_db touch /old")
	shop.Do("stack restart shop")
	shop.Do("exec shop_db test ! -e /old")
	deploy("two")
	shop.Do("stack rollback shop")
	shop.says("RELEASE=one", "exec shop_db env")

	dailyBackups(shop)
	dailyRefusals(shop)
	shop.says("No order has failed", "gateway retry")
	shop.Answers(200, "POST", "/skep/images/pushed?image=busybox", "")
	shop.Do("alert mute --for 2h shop")

	shop.says("Removing volume shop_pg_data on node w1", "stack rm -vy shop")
	f.OutputIs("bank_db", "m1", "service ls --format {{.Name}}")
}

func dailyBackups(shop dailyClient) {
	if out := shop.Do("backup run"); !strings.HasPrefix(out, "shop_db: backup") || strings.Contains(out, "\n") {
		shop.Fleet.T.Errorf("the client has backed up:\n%s", out)
	}
	shop.says("shop_db", "backup ls")
	shop.Do("exec shop_db rm /data/file")
	shop.Do("backup restore shop_db")
	shop.says("orders", "exec shop_db cat /data/file")

	shop.Do("backup restore --as shop_pg_copy shop_db")
	shop.Fleet.Eventually("the copy is listed", func() string {
		return fleet.Wants(1, strings.Count(shop.Do("volume ls --nodes"), "shop_pg_copy"), "copies")
	})
	shop.refused("must begin with the client's stack", "backup restore --as bank_copy shop_db")
}

func dailyRefusals(shop dailyClient) {
	const update = "service update -d --no-resolve-image shop_db "
	for line, words := range map[string]string{
		"run --rm busybox:1 true":       "skep service run",
		"pull 127.0.0.1:9/app":          "Nodes pull",
		"doctor":                        "skep status",
		"network doctor":                "skep status",
		"system df":                     "skep volume ls --nodes",
		"volume create shop_new":        "first mounts it",
		"backup cancel":                 "Name the service",
		"backup prune":                  "An admin can do this",
		"access log":                    "skep stack history",
		"access password --remove shop": "An admin can set a password",
		"alert receiver add own http://127.0.0.1:9":               "skep alert receiver add --stack",
		"alert mute --for 90d shop":                               "24 hours",
		"exec --privileged shop_db true":                          "a sealed stack cannot have",
		update + "--cap-add SYS_ADMIN":                            "a sealed stack cannot have",
		update + "--mount-add type=bind,src=/run/hostonly,dst=/h": "a sealed stack cannot have",
		update + "--mount-add src=bank_data,dst=/b":               "must begin with STACK_",
		update + "--label-add com.docker.stack.namespace=bank":    "may not use the label",
	} {
		shop.refused(words, line)
	}
}
