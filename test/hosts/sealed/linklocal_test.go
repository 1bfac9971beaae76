//go:build root

package sealed

import (
	"fmt"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestOnlyNewStacksLoseLinkLocalAddresses(t *testing.T) {
	fleet.Parallel(t)
	cloud.Run(t, func(t *testing.T) {
		const linkLocal = "169.254.77.1" // of the test's router, like every other address
		const file = `services: {web: {image: "busybox:1", command: sleep 1d, stop_signal: KILL, labels: {%s}}}`

		f := cloud.NewFleet(t, "m1")
		startBorderRouter(f)
		f.Load("busybox", "m1")
		f.Inside("m1", "echo nameserver "+borderNameServer+" >/etc/resolv.conf")
		f.Do("m1", "swarm init --advertise-addr "+f.IP("m1"))

		deploy := func(stack, labels string) {
			f.Do("m1", "stack deploy --resolve-image never -c", f.File(fmt.Sprintf(file, labels)), stack)
		}
		connect := func(stack, host string) string {
			return "exec " + f.Container(f.Running("m1", stack+"_web", 1)[0]) + " " + borderConnect(host, borderPort)
		}

		deploy("shop", "")
		f.Refused(1, "refused", "m1", connect("shop", linkLocal))
		f.Do("m1", connect("shop", "www.example.com"))
		f.Refused(1, "refused", "m1", "service run shop_web "+borderConnect(linkLocal, borderPort))

		deploy("shop", `skep.link-local: "true"`)
		f.Do("m1", connect("shop", linkLocal))

		f.Do("m1", fleet.CreateQuiet+"--name blog_web --label com.docker.stack.namespace=blog --stop-signal KILL busybox:1 sleep 1d")
		deploy("blog", "")
		f.Do("m1", connect("blog", linkLocal))
	})
}
