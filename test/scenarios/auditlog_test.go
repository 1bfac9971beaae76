package scenarios

import (
	"net/http"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestTheAuditLogHasReadsOfSecretsAndCommands(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "access enable")
		token := func(name, role string) string {
			return f.Do("m1", "access create --no-context -q --role "+role+" "+name)
		}
		admin, reader := apiclient.OnNetwork(f, "m1", token("alice", "admin")), apiclient.OnNetwork(f, "m1", token("watch", "read"))

		for _, node := range []string{"m1", "w1"} {
			service := "on-" + node
			f.Do("m1", "service create -d --name "+service+" --constraint node.hostname=="+node+" busybox sleep 1d")
			container := f.Container(f.Running("m1", service, 1)[0])
			f.Do("m1", "exec -e PASSWORD=hunter2 "+container+" sh -c", "echo hello")
			f.Prints("m1", "access log", "/exec (service "+service+`: sh -c "echo hello"): 201`)
		}

		f.Do("m1", "stack set shop PASSWORD=hunter2")
		for range 5 {
			admin.Expect(http.StatusOK, "GET", "/skep/stacks/shop/values?reveal=1", "")
		}
		for _, path := range []string{"/skep/stacks/shop/values", "/swarm/unlockkey", "/swarm"} {
			admin.Expect(http.StatusOK, "GET", path, "")
		}
		reader.Expect(http.StatusOK, "GET", "/swarm", "")
		reader.Expect(http.StatusForbidden, "GET", "/skep/access/log", "")
		f.Prints("m1", "access log", "GET /skep/stacks/shop/values (variables and secrets): 200 [4 more like this",
			"GET /skep/stacks/shop/values (variables): 200", "GET /swarm/unlockkey (unlock key): 200", "GET /swarm (join tokens): 200")

		log := f.Do("m1", "access log")
		if strings.Contains(log, "hunter2") || strings.Count(log, "GET /swarm (") != 1 {
			t.Errorf("the log has a value, or a read without secrets:\n%s", log)
		}
	})
}
