package builds

import (
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestWebhook reports a pushed image as a registry that has only a URL.
func TestWebhook(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Do("m1", "access enable")
	f.Do("m1", fleet.CreateQuiet+"--name web --replicas 0 --follow localhost:5999/web:1")
	link := regexp.MustCompile(`https://\S+`).FindString(f.Do("m1", "access create hub --role webhook --host "+f.IP("m1")))
	link = strings.Replace(link, "IMAGE", "localhost:5999/web", 1)
	answers := func(want string, args ...string) {
		t.Helper()
		f.Eventually(strings.Join(args, " "), func() string {
			if r := f.Exec(nil, "curl", append([]string{"-ksS"}, args...)...); !strings.Contains(r.Out, want) {
				return r.Out + r.Err + "."
			}
			return ""
		})
	}
	answers(`{"Services":["web"]}`, "--json", `{"push_data": {"tag": "1"}}`, link)
	answers("needs the role read", strings.Replace(link, "/skep/images/pushed", "/services", 1))
	admin := f.Do("m1", "access create root --role admin --no-context -q")
	answers("needs a client certificate or a token", "-XPOST", "https://"+f.IP("m1")+":2376/skep/images/pushed?image=a&token="+admin)
	if log := f.Do("m1", "access log"); strings.Contains(log, admin) {
		t.Errorf("the audit log has a token:\n%s", log)
	}
	f.Do("m1", "access rm hub")
	answers("needs a client certificate or a token", "-XPOST", link)
}
