//go:build root

package data

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestWhatStaysOnANode checks that a node's networks work without its daemon, and that volumes which are not kept do not move.
func TestWhatStaysOnANode(t *testing.T) {
	fleet.Parallel(t)
	cloud.Run(t, func(t *testing.T) {
		f := cloud.NewFleet(t, "m1", "w1")
		f.Swarm([]string{"m1"}, []string{"w1"})
		f.Load("busybox", "m1", "w1")
		f.Do("m1", "network create -d overlay --attachable inner")
		f.Do("m1", "service create --quiet --no-resolve-image --name pages --keep-data=false --init --constraint node.hostname==w1 --network inner --publish 8080:80",
			"--update-monitor", "100ms", "--mount", "src=pages,dst=/www", "--hostname", "{{.Node.Hostname}}",
			"busybox", "sh", "-c", "hostname >>/www/index.html; exec httpd -f -h /www")
		serves := func(f *fleet.Fleet, machine, want string) {
			f.T.Helper()
			f.Eventually(machine+" serves "+want, func() string {
				if got, err := webclient.Get(f.IP(machine) + ":8080"); err != nil || got != want {
					return fmt.Sprintf("%q, %v", got, err)
				}
				return ""
			})
		}
		serves(f, "m1", "w1")

		t.Run("networks while the daemons hang", func(t *testing.T) {
			f := f.In(t)
			f.Do("m1", "run -d --pull never --name client --network inner busybox sleep 1d")
			pid := f.Do("m1", "inspect --format {{.State.Pid}} client")
			vip, _, _ := strings.Cut(f.Do("m1", "exec client sh -c", "nslookup -type=a pages. | sed -n 's/^Address: //p'"), "\n")
			for _, m := range []string{"m1", "w1"} {
				f.Inside(m, "kill -STOP $(cat /run/skep.pid)")
				defer f.Inside(m, "kill -CONT $(cat /run/skep.pid)")
			}
			serves(f, "m1", "w1")
			serves(f, "w1", "w1")
			if got := f.Inside("m1", "nsenter -t "+pid+" -n curl -sS --noproxy '*' --max-time 30 http://"+vip); got != "w1\n" {
				t.Errorf("the service's virtual address answered %q", got)
			}
		})
		t.Run("volume when its task moves", func(t *testing.T) {
			f := f.In(t)
			f.Do("m1", "service update --quiet --no-resolve-image --constraint-rm node.hostname==w1 --constraint-add node.hostname==m1 pages")
			serves(f, "m1", "m1")
			if got := f.Do("w1", "run --rm --pull never -v pages:/www busybox cat /www/index.html"); got != "w1" {
				t.Errorf("the old volume has %q", got)
			}
		})
	})
}
