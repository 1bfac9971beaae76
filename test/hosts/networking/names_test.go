//go:build root

package networking

import (
	"net/http"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestNamesResolveBeforeTasksAreHealthy runs services on two nodes whose health checks need names as Compose resolves them.
func TestNamesResolveBeforeTasksAreHealthy(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "m1", "w1")
	f.Do("m1", "network create -d overlay n")
	create := func(flags, check string) {
		f.Do("m1", "service create -d --no-resolve-image --init --health-interval 200ms --health-start-interval 200ms "+flags,
			"--health-cmd", check, "busybox", "httpd", "-f", "-h", "/etc")
	}
	reaches := func(names string) string {
		return "for n in " + names + "; do timeout 2 wget -qO- http://$n/hostname || exit 1; done"
	}
	const slow, stack = " --health-start-period 5m", " --label com.docker.stack.namespace=s"
	create("--name self --network name=n,alias=My_db.test"+slow, reaches("self My_db.test my_DB.test"))
	create("--name ping --network n --constraint node.role==manager"+stack+slow, reaches("pong"))
	create("--name pong --network n --constraint node.role==worker"+stack+slow, reaches("ping"))
	create("--name etcd --network n --replicas 2 --replicas-max-per-node 1 --hostname e{{.Task.Slot}}"+slow, reaches("e1 e2"))
	create("--name late --restart-condition none", "echo still loading; false")
	f.Do("m1", "access enable")
	limited := apiclient.OnNetwork(f, "m1", f.Do("m1", "access create ci --role operate --stack s --no-context -q"))
	limited.Expect(http.StatusCreated, "POST", "/services/create", `{"Name": "s_alone", "TaskTemplate": {"Networks": [{"Target": "none"}],
		"ContainerSpec": {"Image": "busybox", "Args": ["sleep", "600"], "Init": true, "User": "1000", "Hosts": ["host-gateway outside"],
		"Mounts": [{"Type": "tmpfs", "Target": "/dev/shm", "TmpfsOptions": {"SizeBytes": 268435456}}]}}}`)
	for service, replicas := range map[string]int{"self": 1, "ping": 1, "pong": 1, "etcd": 2, "s_alone": 1} {
		f.Running("m1", service, replicas)
	}
	f.OutputIs("lo", "m1", "exec s_alone.1 sh -c", "ip -o addr | cut -d' ' -f2 | uniq; ip route")
	f.Says("size=262144k", "m1", "exec s_alone.1 sh -c", "touch /dev/shm/x && grep /dev/shm /proc/mounts")
	f.Says(".1\toutside", "m1", "exec s_alone.1 cat /etc/hosts")
	f.Refused(1, "cannot be combined", "m1", "service update -d --network-add n s_alone")
	f.Eventually("the unhealthy task says why it was stopped", func() string {
		out := f.Do("m1", "service ps --no-trunc --format {{.Error}} late")
		if strings.Contains(out, "unhealthy container: stopped after ") && strings.Contains(out, "more time; last check: still loading") {
			return ""
		}
		return "its error is " + out
	})
}
