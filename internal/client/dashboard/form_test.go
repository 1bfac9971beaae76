package dashboard

import (
	"maps"
	"net/url"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestFormsSendTheirRequests(t *testing.T) {
	for _, c := range []struct{ path, form, preview, request, body, answer string }{
		{"alerts/receivers/add", "name=phone&url=https://x.test/hunter2&stacks=a,b", "name exists",
			"POST " + pathReceivers, `hunter2","Stacks":["a","b"]`, "whsec"},
		{"backups/targets/add", "name=s3&url=s3:x&passphrase=hunter2&again=hunter2&secret-key=hunter2", "Keep the passphrase",
			"POST " + pathTargets, `"SecretKey":"hunter2","Passphrase":"hunter2"`, "--take-over s3"},
		{"backups/targets/s3/remove", "", "No more backups", "DELETE " + pathTargets + "/s3", "", "removed"},
		{"access/add", "name=ann&role=logs&stacks=shop&password=hunter2", "role logs for shop", "POST /skep/access/ann/password", "hunter2", "t0ken"},
		{"access/remove", "name=/run/a.sock", "loses its access", "DELETE /skep/access/sockets/run/a.sock", "", "removed"},
		{"secrets/add", "name=pw&stack=shop&content=hunter2", "7 B", "POST /secrets/create", `"shop"},"Data":"aHVudGVyMg=="`, "added"},
		{"configs/rates/remove", "", "config rm rates", "DELETE /configs/rates", "", "removed"},
		{"volumes/remove", "id=volume-n2-old", "data on worker1. It has no backup", "DELETE /skep/volumes/old", "", "removed"},
		{"containers/c1/stop", "", "also removed", "POST /containers/c1/stop", "", "stopped"},
	} {
		t.Run(c.path, func(t *testing.T) {
			d := swarmWithAlerts()
			maps.Copy(d.answers, map[string]string{
				"POST " + pathReceivers: `{"Secret":"whsec"}`, "POST " + pathTargets: `{"Owner":"another swarm"}`,
				"POST /skep/access/create": `{"Token":"t0ken"}`, "/skep/volumes": `[{"Name":"old","NodeID":"n2","Node":"worker1"}]`,
				"/containers/c1/json": `{"Id":"c1","Name":"/web","HostConfig":{"AutoRemove":true}}`,
			})
			b := open(t, d)
			b.get("/ui/nodes")
			form, _ := url.ParseQuery(c.form)
			plan, answer := b.confirm("/ui/"+c.path, form)
			visible, _, _ := strings.Cut(plan, "<form")
			contains(t, visible, c.preview)
			omits(t, visible+answer, "hunter2")
			contains(t, d.sent(t, c.request), c.body)
			contains(t, answer, c.answer)
		})
	}
}

func TestARoleGetsOnlyItsForms(t *testing.T) {
	paths := []string{"deploy", "secrets/add", "configs/add", "access/add", "alerts/receivers/add", "backups/targets/add",
		"follow", "stacks/shop/follow", "stacks/shop/values"}
	for role, allowed := range map[string]int{"logs": 0, "operate": 3, "admin": len(paths)} {
		d := swarmOfTwo()
		d.answers["/skep/access/self"] = `{"Role":"` + role + `"}`
		b := open(t, d)
		for i, path := range paths {
			if _, page := b.get("/ui/" + path); strings.Contains(page, `class="edit"`) != (i < allowed) {
				t.Errorf("%s gets the form %s: %v", role, path, i >= allowed)
			}
		}
	}
}

func TestARemovalNamesTheSitesThatGoOffline(t *testing.T) {
	d := swarmOfTwo()
	d.setWeb(`"Labels":{`, `"Labels":{"skep.http.host":"shop.test",`)
	d.answers["/services/g"] = `{"ID":"g","Spec":{"Name":"` + cluster.GatewayService + `"}}`
	d.answers[pathGateway] = `{"Enabled":true,"Services":[{"ID":"s1","URLs":[{"URL":"https://shop.test"}]}]}`
	b := open(t, d)
	b.await("/ui/hostnames", "shop.test")
	for _, path := range []string{"services/g/remove", "services/s1/remove", "services/s1/scale", "stacks/shop/remove"} {
		_, plan := b.send("/ui/"+path, url.Values{"replicas": {"0"}})
		contains(t, plan, "go offline: shop.test")
	}
}
