package dashboard

import (
	"encoding/json"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

var formField = regexp.MustCompile(`<input [^>]*name="([^"]+)" value="([^"]*)"([^>]*)>|<textarea [^>]*name="([^"]+)"[^>]*>\n([^<]*)`)

// filled returns the fields of a page as a browser sends them, after the user has entered pairs of a name and a value.
func filled(page string, entered ...string) url.Values {
	form := url.Values{}
	for _, m := range formField.FindAllStringSubmatch(page, -1) {
		if !strings.Contains(m[0], "checkbox") || m[3] == " checked" {
			form.Set(m[1]+m[4], html.UnescapeString(m[2]+m[5]))
		}
	}
	for pair := range slices.Chunk(entered, 2) {
		form.Set(pair[0], pair[1])
	}
	return form
}

// sent returns the body of the last change that begins with a method and a path.
func (d *daemon) sent(t *testing.T, request string) string {
	t.Helper()
	for _, change := range slices.Backward(d.changed()) {
		if body, found := strings.CutPrefix(change, request+" "); found {
			return body
		}
	}
	t.Fatalf("no %s in %q", request, d.changed())
	return ""
}

func TestARenamedVariableNeedsItsValue(t *testing.T) {
	b := open(t, swarmOfTwo())
	_, page := b.get("/ui/services/s1/settings")
	code, answer := b.send("/ui/services/s1/update", filled(page, "env", "COLOUR=(hidden)\nPASSWORD=(hidden)"))
	if contains(t, answer, "PASSWORD is new"); code != http.StatusBadRequest {
		t.Errorf("status %d", code)
	}
}

func TestAnOldFormChangesOnlyWhatWasEdited(t *testing.T) {
	d := swarmOfTwo()
	b := open(t, d)
	_, page := b.get("/ui/services/s1/settings?values=1")
	d.setWeb(`nginx:1","Env":["COLOUR=green"`, `nginx:2","Env":["NEW=1","COLOUR=red"`)
	plan, _ := b.confirm("/ui/services/s1/update", filled(page, "memory", "64M", "env", "COLOUR=green", "command", "echo 'a b'",
		labels.HTTPHost, "shop.test", "labels", "team=a"))
	contains(t, plan, "--env-rm DB_PASSWORD --limit-memory 64M --label-add team=a --label-add skep.http.host=shop.test shop_web")
	contains(t, d.sent(t, "POST /services/s1/update"), `"nginx:2"`, `["NEW=1","COLOUR=red"]`, `["echo","a b"]`, "67108864", `"team":"a"`)
}

const shopFile = "# the shop\nservices:\n  web:\n    image: nginx:1\n    mem_limit: 32M\n    environment: [COLOUR=green]\n"

func TestSettingsOfAStackBecomeARevision(t *testing.T) {
	for _, author := range []string{"", `{"Name":"ci","Role":"operate"}`} {
		d := swarmWithRevision(deployed(t, shopFile), author)
		d.setJSON("POST "+pathRevisions, skepapi.Plan{
			Stack: "shop", Revision: &cluster.Revision{Number: 2},
			Steps: []skepapi.PlanStep{{Verb: skepapi.Update, Kind: skepapi.KindService, Name: "shop_web"}},
		})
		b := open(t, d)
		_, page := b.get("/ui/services/s1/settings")
		b.confirm("/ui/services/s1/update", filled(page, "memory", "64M", "env", "COLOUR=blue\nDB_PASSWORD=(hidden)"))
		body := d.sent(t, "POST "+pathRevisions)
		omits(t, body, "DryRun")
		contains(t, body, "COLOUR=blue", "hunter2", `"Replicas":2`)
		var sub skepapi.Submission
		var r revision.Content
		if err := json.Unmarshal([]byte(body), &sub); err != nil || json.Unmarshal(sub.Content.Data, &r) != nil {
			t.Fatal(err, body)
		}
		config := sub.Content
		contains(t, r.File, "# the shop", "COLOUR=blue", `memory: "64M"`)
		omits(t, string(config.Data), "hunter2", "mem_limit", "green")
		if limited := config.Labels[labels.AuthorRevision] == "r1"; limited != (author != "") {
			t.Errorf("after a revision by %q, the next one has the labels %v", author, config.Labels)
		}
	}
}

func TestTheDeployOfAFileStatesItsConsequences(t *testing.T) {
	d := swarmWithRevision(deployed(t, shopFile), "")
	d.setJSON("POST "+pathRevisions, skepapi.Plan{
		Stack: "shop", Overwritten: []string{"environment.DB_PASSWORD of shop_web"},
		Steps: []skepapi.PlanStep{{Verb: skepapi.Create, Kind: skepapi.KindService, Name: "shop_blog"}},
	})
	b := open(t, d)
	b.get("/ui/stacks")
	file := shopFile + "  blog: {image: ghost, ports: ['81:80'], deploy: {labels: {skep.http.host: blog.test}}}\n"
	_, plan := b.send("/ui/deploy", url.Values{"name": {"shop"}, "file": {file}})
	contains(t, plan, "shop exists already", "outside of the file: environment.DB_PASSWORD of shop_web",
		"Image: ghost", "ports: 81:80", "Host names: blog.test")
	_, answer := b.send("/ui/deploy", url.Values{"name": {"shop"}, "file": {"services:\n  web:\n    image: a\n   b: c\n"}})
	if strings.Count(answer, "line ") != 1 {
		t.Errorf("want one line number: %s", answer)
	}
}
