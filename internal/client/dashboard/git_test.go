package dashboard

import (
	"net/url"
	"strings"
	"testing"
)

func swarmThatFollows() *daemon {
	const failedCommit = `{"Stack":"shop","Number":1,"Cause":"commit","Build":{"ID":"r1"},"Phase":"failed","Failure":{"Code":"build"},
		"Commit":{"ID":"c0ffee","Author":"<b>Ann","Subject":"<b>Fix"}}`

	d := swarmOfTwo()
	d.answers[pathRevisions] = `{"Revisions":[` + failedCommit + `]}`
	d.answers[pathSeals] = `[{"Stack":"shop","Images":["busybox"]}]`
	d.answers[pathFollows] = `[{"Stack":"shop","Follow":{"URL":"git@git.test:shop","Branch":"<b>main","DeployKey":"ssh-ed25519 AAAA",
		"Previews":{"Branches":["*"],"Limit":7}},"Runs":[` + failedCommit + `]},
		{"Stack":"shop-new","Preview":{"Of":"shop","Branch":"<b>new","HostName":"new.shop.test"},
		"Runs":[{"Number":1,"Cause":"commit","Phase":"building","Commit":{"ID":"d00d","Subject":"<b>Try"}}]}]`
	d.answers["/skep/stacks/shop/values"] = `{"Variables":{"A":"swordfish","B":""},"Secrets":{"key":null,"old":null}}`
	return d
}

func TestAStackShowsWhatItFollows(t *testing.T) {
	d := swarmThatFollows()
	d.answers["/skep/stacks"] = `[{"Name":"shop","Expires":"2030-01-01T00:00:00Z"}]`
	d.answers["/skep/stacks/shop/runs/r1/log"] = `{"Text":"PGI+"}` // <b>
	b := open(t, d)
	page := b.await("/ui/stacks/shop/releases", "2030-01-01") + b.await("/ui/stacks/shop/settings", "ssh-ed25519 AAAA")
	contains(t, page, "&lt;b&gt;main", "&lt;b&gt;Ann", "&lt;b&gt;Fix", "&lt;b&gt;new", "c0ffee", ">failed<", "https://new.shop.test")
	contains(t, page, "&lt;b&gt;Try", ">building<")
	omits(t, page+b.await("/ui/stacks", "preview of shop")+b.await("/ui/stacks/shop/runs/r1/logs", ">&lt;b&gt;</pre>"), "<b>")
	_, plan := b.send("/ui/stacks/shop/unfollow", url.Values{})
	contains(t, plan, "removed with their volumes: shop-new")
	_, plan = b.send("/ui/services/s1/update", url.Values{"memory": {"64M"}})
	contains(t, plan, "the next commit undoes this")
}

func TestOnlyEditedValuesAreSent(t *testing.T) {
	d := swarmThatFollows()
	d.answers["/skep/stacks/shop/values"] = strings.Replace(d.answers["/skep/stacks/shop/values"], "{", `{"Deployed":true,`, 1)
	d.answers[pathFollows] = strings.Replace(d.answers[pathFollows], "{", `{"Wanted":"abc",`, 1)
	d.answers[pathStacks] = `[{"Name":"shop","Live":1}]`
	d.answers[pathRevisions] = `{"LiveConfig":"f1"}`
	d.answers["POST "+pathRevisions] = `{"Stack":"shop","Revision":{"Number":2}}`
	d.setContents(t, shopFile)
	b := open(t, d)
	_, page := b.get("/ui/stacks/shop/values")
	omits(t, page, "swordfish")
	const pasted = "# a comment\r\nexport C=\"$2\r\nlines\" # two"
	b.confirm("/ui/stacks/shop/values", filled(page, "variable.B", "2", "variables", pasted, "remove.secret", "old"))
	contains(t, d.sent(t, "POST /skep/stacks/shop/values"), `{"Variables":{"B":"2","C":"$2\nlines"},"Secrets":{"old":null}}`)
	contains(t, d.sent(t, "POST "+pathRevisions), `"Cause":"values"`)
	omits(t, strings.Join(d.changed(), "\n"), "/commit", "/redeploy")
	_, answer := b.send("/ui/stacks/shop/values", filled(page, "variables", "D=1\nhunter2"))
	contains(t, answer, "line 2 of the variables")
	omits(t, answer, "hunter2")

	_, page = b.get("/ui/stacks/shop/values?reveal=1")
	contains(t, page, "swordfish")
	b.confirm("/ui/stacks/shop/values", filled(page, "variable.B", "3"))
	contains(t, d.sent(t, "POST /skep/stacks/shop/values"), `{"Variables":{"B":"3"}}`)

	_, page = b.get("/ui/stacks/shop/settings")
	b.confirm("/ui/stacks/shop/values", filled(page, "host", "Shop.test"))
	contains(t, d.sent(t, "POST /skep/stacks/shop/values"), `{"Site":{"HostName":"shop.test"}}`)
	contains(t, d.sent(t, "POST /skep/stacks/shop/seal"), "shop.test")
	d.sent(t, "POST /skep/stacks/shop/commit")
}

func TestOnlyAnAdminGetsAPreviewOfANewHostName(t *testing.T) {
	d := swarmThatFollows()
	d.answers["/skep/access/self"] = `{"Role":"operate","Stacks":["shop"]}`
	b := open(t, d)
	_, page := b.get("/ui/stacks/shop/settings")
	_, answer := b.send("/ui/stacks/shop/values", filled(page, "host", "new.test"))
	contains(t, answer, "only an admin can give shop the host name new.test")
}

func TestAChangeOfTheSourceKeepsTheOtherSettings(t *testing.T) {
	d := swarmThatFollows()
	b := open(t, d)
	_, page := b.get("/ui/stacks/shop/follow")
	b.confirm("/ui/stacks/shop/follow", filled(page, "branch", "next", "images", "nginx"))
	contains(t, d.sent(t, "POST /skep/stacks/shop/follow"), `"Branch":"next"`, `"Limit":7`)
	omits(t, d.sent(t, "POST /skep/stacks/shop/follow"), "Token")
	contains(t, d.sent(t, "POST /skep/stacks/shop/seal"), `{"Add":{"Images":["nginx"]},"Remove":{"Images":["busybox"]}}`)
}

func TestAnUnknownHostKeyIsConfirmedFirst(t *testing.T) {
	for name, isNew := range map[string]bool{"blog": true, "shop": false} {
		d, follow := swarmThatFollows(), "POST "+stackRoute(name, "follow")
		d.answers[follow] = `{"UnknownHostKey":"SHA256:abc"}`
		b := open(t, d)
		_, page := b.get("/ui/follow")
		_, question := b.confirm("/ui/follow", filled(page, "name", name, "url", "git@other.test:blog", "secrets", "key=x"))
		contains(t, question, "with the key SHA256:abc")
		omits(t, d.sent(t, follow), "SHA256")
		changes := strings.Join(d.changed(), "\n")
		if strings.Contains(changes, "DELETE") != isNew || strings.Contains(changes, `"key":null`) != isNew {
			t.Errorf("%s: only a new stack loses its seal and its values:\n%s", name, changes)
		}
		b.confirm("/ui/follow", filled(question))
		contains(t, d.sent(t, follow), "SHA256:abc")
	}
}
