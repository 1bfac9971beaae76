//go:build root

package stacks

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const everyday = `
services:
  db:
    image: busybox
    command: [sh, -c, "echo serving; exec sleep 3600"]
    init: true
    environment: {WHO: service}
    volumes: [data:/data]
    deploy:
      placement: {constraints: [node.role==worker]}
      update_config: {monitor: 1s}
      labels:
        skep.keep-data: "true"
        skep.hook.pre-update: sh -c 'echo no such table; test -e /data/ok'
  tool:
    image: busybox
    deploy:
      replicas: 0
      placement: {constraints: [node.role==manager]}
  job:
    image: busybox
    deploy: {mode: replicated-job}
volumes: {data: {}}
`

// TestDailyCommands follows a stack from a first deploy whose hook fails to the removal of its volumes.
func TestDailyCommands(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "m1", "w1")
	deploy := "stack deploy --prune --resolve-image never -c " + f.File(everyday) + " shop"

	f.Refused(2, "| no such table", "m1", deploy)
	f.OutputIs("", "m1", "service ps -q shop_db")
	f.Says("not mounted at /data; --volumes", "m1", "service run shop_db test ! -e /data")
	f.Do("m1", "service run --volumes shop_db touch /data/ok")
	f.Do("m1", deploy)

	passesStreams(f)
	limitsOneOffs(f)

	job := f.Do("m1", "service run -d -e WHO=one-off shop_db sleep 3600")
	f.OutputIs("service", "m1", "exec shop_db sh -c", "echo $WHO")
	f.OutputIs("serving", "m1", "logs shop_db")
	f.Do("m1", "cp "+f.File("copied")+" shop_db:/file")
	f.Says("copied", "m1", "container cp shop_db:/file -")
	f.Do("m1", "run --name shop_tool busybox echo container")
	f.OutputIs("container", "m1", "logs shop_tool")

	runs := f.Do("m1", "service ps -q shop_job")
	f.Refused(1, "has no service web", "m1", "stack restart shop db web")
	f.Do("m1", "stack restart shop")
	f.Do("m1", "exec shop_db test ! -e /file")
	f.OutputIs(runs, "m1", "service ps -q shop_job")
	f.Says("nothing had to change", "m1", deploy)
	f.OutputIs("one-off", "m1", "exec "+job+" sh -c", "echo $WHO")

	f.Refused(1, "needs --yes", "m1", "stack rm -v shop")
	f.Do("m1", "exec shop_db true")
	f.Says("Removing volume shop_data on node w1", "m1", "stack rm -vy shop")
	f.OutputIs("", "m1", "service ls -q")
	f.OutputIs("", "w1", "volume ls -q")
}

func passesStreams(f *fleet.Fleet) {
	data := f.File(strings.Repeat("\x00\xff\r\n\x10\x11", 100_000))
	if r := f.Shell("m1", "$CLI service run shop_db cat <"+data+" | cmp - "+data); r.Exit != 0 {
		f.T.Errorf("binary input and output: %+v", r)
	}
	r := f.Try("m1", "service run -u 7 -w /etc --entrypoint sh shop_db -c", "echo $WHO $(id -u) $PWD; echo oops >&2; exit 3")
	if r.Out != "service 7 /etc\n" || !strings.HasSuffix(r.Err, "oops\n") || r.Exit != 3 {
		f.T.Errorf("got %+v", r)
	}
	f.Refused(127, "not found", "m1", "service run shop_tool missing")
	f.OutputIs("", "m1", "service ls -q --filter label=skep.one-off")
}

func limitsOneOffs(f *fleet.Fleet) {
	shop := tenant.Of(f, "m1", "shop")
	f.Do("m1", "access socket --role operate --stack shop "+shop.Socket)
	shop.Do("service run shop_tool true")
	shop.Do("service run --volumes shop_db test -e /data/ok")
	f.OutputIs("", "m1", "service ls -q --filter label=skep.one-off")

	// Only the worker knows that this volume is a directory of its host.
	f.Do("w1", "volume create -o type=none -o o=bind -o device=/etc shop_etc")
	f.Do("m1", fleet.CreateQuiet+"--name shop_root --replicas 0 --constraint node.role==worker --mount src=shop_etc,dst=/h busybox")
	shop.Denied("not found", "service run shop_root true")
	f.Do("m1", "service update -d --label-add com.docker.stack.namespace=shop shop_root")
	shop.Denied("admin", "service run -d --volumes shop_root true")
	f.Do("m1", "service update -d --cap-add SYS_ADMIN shop_root")
	shop.Denied("has more rights than this client", "service run shop_root true")
	f.Do("m1", "service rm shop_root")
	f.Do("w1", "volume rm shop_etc")
}
