package dashboard

import (
	"encoding/json"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// deployed returns the content that the command line stores for a file.
func deployed(t *testing.T, text string, environ ...string) revision.Content {
	t.Helper()
	files, err := reader.Read(t.Context(), "shop", compose.Source{Files: []string{"-"}, Stdin: strings.NewReader(text), Environ: environ})
	if err != nil {
		t.Fatal(err)
	}
	want, err := files.Stack("shop")
	if err != nil {
		t.Fatal(err)
	}
	resolved, err := files.Portable(want, nil)
	if err != nil {
		t.Fatal(err)
	}
	return revision.Content{Number: 1, Stack: want, File: string(resolved), Texts: files.Texts()}
}

func openRevision(t *testing.T, r revision.Content) *browser {
	t.Helper()
	return open(t, swarmWithRevision(r, ""))
}

// swarmWithRevision has a revision of the stack shop. author is its label, and is empty for an admin.
func swarmWithRevision(r revision.Content, author string) *daemon {
	config := swarm.Config{ID: "r1"}
	config.Spec.Labels = map[string]string{compose.LabelStack: "shop", labels.StackRevision: "1"}
	if author != "" {
		config.Spec.Labels[labels.Author] = author
	}
	config.Spec.Data, _ = json.Marshal(r)
	list, _ := json.Marshal([]swarm.Config{config})
	d := swarmOfTwo()
	d.answers["/configs"] = string(list)
	d.setHistory(cluster.History{{Number: 1, Cause: cluster.ByHand, Phase: cluster.Served, Applied: true, ConfigID: "r1"}})
	return d
}

func TestAStackHasItsFileAsItWasWritten(t *testing.T) {
	const file = "# the <shop>\nservices:\n  web:\n    image: nginx\n    environment: ['WORD=${WORD:-none}']\n" +
		"    deploy: {resources: {limits: {memory: 128M}}}\n"
	_, page := openRevision(t, deployed(t, file)).get("/ui/stacks/shop/file")
	contains(t, page, "<textarea", "# the &lt;shop&gt;", "128M")

	// A deploy of this text from the page would lose the variable.
	r := deployed(t, file, "WORD=swordfish")
	b := openRevision(t, r)
	_, page = b.get("/ui/stacks/shop/file")
	contains(t, page, "# the &lt;shop&gt;", "${WORD:-none}")
	omits(t, page, "<textarea", "swordfish")
	_, page = b.get("/ui/stacks/shop/file?resolved=1")
	contains(t, page, "<textarea", "swordfish")

	r.Texts = nil // as in a revision that is too large for them
	_, page = openRevision(t, r).get("/ui/stacks/shop/file")
	contains(t, page, "<textarea", "134217728")
}

func TestTheFileOfAnUnknownRevisionIsNotFound(t *testing.T) {
	_, page := openRevision(t, deployed(t, "services: {web: {image: nginx}}")).get("/ui/stacks/shop/file?revision=99")
	contains(t, page, "shop has no revision 99")
}

func TestTheFileIsTheOneThatRuns(t *testing.T) {
	d := swarmOfTwo()
	d.setContents(t, "# the first\nservices: {web: {image: a}}", "# the second\nservices: {web: {image: b}}")
	d.setHistory(cluster.History{
		served(1, "f1"),
		{Number: 2, Cause: cluster.ByHand, Phase: cluster.Failed, Applied: true, RolledBackBy: 3, ConfigID: "f2"},
		undo(3, 1, "f1"),
	})
	b := open(t, d)

	const old = "This is the file of revision"
	for _, query := range []string{"", "?revision=1", "?revision=3"} {
		_, page := b.get("/ui/stacks/shop/file" + query)
		contains(t, page, "# the first")
		omits(t, page, old)
	}

	_, page := b.get("/ui/stacks/shop/file?revision=2")
	contains(t, page, "# the second", old+" 2")
}

func TestAStackHasAPageBeforeItsFirstService(t *testing.T) {
	d := swarmOfTwo()
	d.set("/services", "[]")
	if code, _ := open(t, d).get("/ui/stacks/shop"); code != http.StatusNotFound {
		t.Errorf("a stack without revisions has the status %d", code)
	}

	d.setHistory(cluster.History{{Number: 1, Cause: cluster.ByHand, Phase: cluster.Starting, ConfigID: "f1"}})
	_, page := open(t, d).get("/ui/stacks/shop")
	contains(t, page, ">deploying<", "See the revisions")
}

func TestAStackThatDoesNotExistIsNotRemoved(t *testing.T) {
	b := open(t, swarmOfTwo())
	b.get("/ui/stacks")

	if code, plan := b.send("/ui/stacks/bank/remove", url.Values{}); code != http.StatusNotFound {
		t.Errorf("status %d:\n%s", code, plan)
	}
}

func TestTheTimelineTellsWarningsAndRepeatsFromOutages(t *testing.T) {
	d := swarmOfTwo()
	d.answers["/skep/figures"] = "{}"
	d.answers["/skep/timeline"] = `[
		{"Kind":"problem","Condition":"` + string(health.Backup) + `","Trouble":true,"Title":"No backup","Time":"2026-01-01T00:00:00Z"},
		{"Kind":"problem","Condition":"` + string(health.Site) + `","Trouble":true,"Title":"Requests fail","Returns":3,
			"Time":"2026-01-02T00:00:00Z","Ended":"2026-01-02T05:00:00Z"}]`
	b := open(t, d)

	_, page := b.get("/ui/stacks/shop")
	contains(t, page, `class="busy">No backup`, `class="bad">Requests fail`, "4 times, with pauses", "until=2026-01-02T00%3A10%3A00Z")

	_, figures := b.get("/ui/figures?stack=shop")
	if strings.Count(figures, `"Warning":true`) != 1 {
		t.Errorf("want one warning in %s", figures)
	}
}

func TestPagesUseTheWordsOfTheCommands(t *testing.T) {
	b := openRevision(t, deployed(t, "services: {web: {image: nginx}}"))
	tags, otherWords := regexp.MustCompile(`<[^>]*>`), regexp.MustCompile(`(?i).*(application|release).*`)

	for _, path := range strings.Fields("stacks stacks/shop stacks/shop/releases stacks/shop/backups backups search?q=shop stacks/bank") {
		_, page := b.get("/ui/" + path)
		if found := otherWords.FindString(tags.ReplaceAllString(page, " ")); found != "" {
			t.Errorf("%s has %q", path, found)
		}
	}
}
