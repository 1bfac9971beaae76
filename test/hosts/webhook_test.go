package hosts

import (
	"regexp"
	"strings"
	"testing"
)

// TestWebhook reports a pushed image as a registry that has only a URL.
func TestWebhook(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1")
	f.swarm([]string{"m1"}, nil)
	f.do("m1", "access enable")
	f.do("m1", createQuiet+"--name web --replicas 0 --follow localhost:5999/web:1")
	link := regexp.MustCompile(`https://\S+`).FindString(f.do("m1", "access create hub --role webhook --host "+f.ip("m1")))
	link = strings.Replace(link, "IMAGE", "localhost:5999/web", 1)
	answers := func(want string, args ...string) {
		t.Helper()
		f.eventually(strings.Join(args, " "), func() string {
			if r := f.exec(nil, "curl", append([]string{"-ksS"}, args...)...); !strings.Contains(r.out, want) {
				return r.out + r.err + "."
			}
			return ""
		})
	}
	answers(`{"Services":["web"]}`, "--json", `{"push_data": {"tag": "1"}}`, link)
	answers("needs the role read", strings.Replace(link, "/skep/images/pushed", "/services", 1))
	admin := f.do("m1", "access create root --role admin --no-context -q")
	answers("needs a client certificate or a token", "-XPOST", "https://"+f.ip("m1")+":2376/skep/images/pushed?image=a&token="+admin)
	if log := f.do("m1", "access log"); strings.Contains(log, admin) {
		t.Errorf("the audit log has a token:\n%s", log)
	}
	f.do("m1", "access rm hub")
	answers("needs a client certificate or a token", "-XPOST", link)
}
