package scenarios

import (
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestWebhook reports a pushed image as a registry that has only a URL.
func TestWebhook(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "access enable")
		f.Do("m1", fleet.CreateQuiet+"--name web --replicas 0 --follow localhost:5999/web:1")
		link := regexp.MustCompile(`https://\S+`).FindString(f.Do("m1", "access create hub --role webhook --address "+f.IP("m1")))
		link = strings.Replace(link, "IMAGE", "localhost:5999/web", 1)
		registry := apiclient.OnNetwork(f, "m1", "")
		path := strings.TrimPrefix(link, registry.URL)
		const anonymous = "needs a client certificate or a token"
		contains(t, registry.Expect(200, "POST", path, `{"push_data": {"tag": "1"}}`), `{"Services":["web"]}`)
		contains(t, registry.Expect(403, "GET", strings.Replace(path, "/skep/images/pushed", "/services", 1), ""), "needs the role read")
		admin := f.Do("m1", "access create root --role admin --no-context -q")
		contains(t, registry.Expect(401, "POST", "/skep/images/pushed?image=a&token="+admin, ""), anonymous)
		f.Prints("m1", "access log", "/skep/images/pushed: 401")
		if log := f.Do("m1", "access log"); strings.Contains(log, admin) {
			t.Errorf("the audit log has a token:\n%s", log)
		}
		f.Do("m1", "access rm hub")
		contains(t, apiclient.OnNetwork(f, "m1", "").Expect(401, "POST", path, ""), anonymous)
	})
}
