//go:build root

package gitdeploys

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/gitea"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const guestbookURL = "https://guestbook.example.com/"

const migrationSource = `from alembic import op

revision, down_revision = "%d", "%d"

def upgrade() -> None:
    op.execute(%q)
`

// TestAMonthOfCommits pushes twenty good and bad commits of examples/guestbook while visitors write rows.
func TestAMonthOfCommits(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	g := newGuestbook(t)
	commits := []func(){
		g.follow, g.changePage, g.addColumn, g.changeReadme, g.changePage,
		g.crash, g.changePage, g.addIndex, g.changeNginx, g.changePage,
		g.answer500, g.changePage, g.addVariable, g.addColumn, g.changePage,
		g.deleteRows, g.changePage, g.addIndex, g.changeNginx, g.changePage,
	}
	for _, commit := range commits {
		g.day++
		commit()
		g.check()
	}
}

// guestbook is a host that follows a repository with the example, and the state that it should have.
type guestbook struct {
	*site
	forge  *gitea.Server
	repo   *gitea.Repo
	client *http.Client

	day     int      // the number of the present commit
	heading string   // of the page that should be served
	schema  int      // the number of the newest migration in the work tree
	rows    []string // the messages that the site has acknowledged
}

// newGuestbook makes the host, with flags for `machine create`.
func newGuestbook(t *testing.T, flags ...string) *guestbook {
	s := &site{Fleet: fleet.New(t, append(flags, "m1")...), manager: "m1", roots: x509.NewCertPool()}
	s.Timeout = 2 * fleet.CmdTimeout // one command waits for a build, a backup, a failure and a rollback
	s.Swarm([]string{"m1"}, nil)
	for _, image := range []string{"nginx", "postgres", "python"} {
		s.Load(image, "m1")
	}
	s.do("gateway enable --no-acme")
	backups.AddShare(s.Fleet, "m1")
	s.do("stack seal guestbook --host-name guestbook.example.com --image nginx --image postgres:15 --image python:3.13-slim")
	s.do("stack set guestbook DB_PASSWORD=5f1c0a7e9b3d")

	g := &guestbook{site: s, forge: gitea.Start(s.Fleet, "m1"), schema: 1}
	g.repo, g.client = g.forge.NewRepo("guestbook"), webclient.New(s.IP("m1"), s.roots, true, false)
	s.Run("cp", "-rT", filepath.Join(fleet.Repo(), "examples/guestbook"), g.repo.Dir)
	g.edit("compose.skep.yaml", "skep.http.host:", "skep.http.tls: local\n        skep.http.host:")
	t.Cleanup(g.logFailure)
	return g
}

func (g *guestbook) logFailure() {
	if !g.T.Failed() {
		return
	}
	for _, line := range []string{"stack history --log", "stack history", "stack ps --no-trunc"} {
		r := g.Try(g.manager, line, "guestbook")
		g.T.Logf("--- %s, at commit %d\n%s%s", line, g.day, r.Out, r.Err)
	}
}

func (g *guestbook) follow() {
	g.heading = g.editHeading()
	commit := g.repo.Push("Add a guestbook")
	g.do("stack follow guestbook " + g.repo.HTTPS + " --branch main --ca-cert " + g.forge.CAFile + " --token-file " + g.forge.TokenFile)
	g.checkRun(commit, cluster.Served, "", 1)
	g.roots.AppendCertsFromPEM([]byte(g.do("gateway ca")))
	webclient.Served(g.Fleet, g.manager, guestbookURL, g.roots, http.StatusOK)
}

func (g *guestbook) changePage() {
	g.heading = g.editHeading()
	g.pushGood("Change the page", 1)
}

func (g *guestbook) changeReadme() {
	g.edit("README.md", "# guestbook", "# Our guestbook")
	g.pushGood("Change the README", 0)
}

func (g *guestbook) changeNginx() {
	header := fmt.Sprint("Day-", g.day)
	g.edit("nginx.conf", "gzip on;", "gzip on; add_header "+header+" yes;")
	g.pushGood("Add a header", 0)
	if a := webclient.Served(g.Fleet, g.manager, guestbookURL, g.roots, http.StatusOK); a.Header.Get(header) == "" {
		g.T.Fatalf("nginx does not send %s: %v", header, a.Header)
	}
}

func (g *guestbook) addVariable() {
	g.edit("compose.yaml", "    DATABASE_URL:", "    TZ: UTC\n    DATABASE_URL:")
	g.pushGood("Set the time zone", 0)
	g.OutputIs("UTC", g.manager, "exec guestbook_web sh -c", "echo $TZ")
}

// addColumn pushes code that fails if it runs before its migration.
func (g *guestbook) addColumn() {
	g.heading = g.editHeading()
	g.writeMigration(fmt.Sprintf("ALTER TABLE entries ADD day%d text", g.day))
	g.edit("database.py", `sa.column("id"),`, fmt.Sprintf(`sa.column("id"), sa.column("day%d"),`, g.day))
	g.pushGood("Add a column", 1)
}

func (g *guestbook) addIndex() {
	g.writeMigration("CREATE INDEX ON entries (words)")
	g.pushGood("Add an index", 1)
}

func (g *guestbook) crash() {
	g.pushBroken("Misspell an import", "import flask", "import flsak", "guestbook_web")
}

// answer500 breaks the page but not the health check. The previous image's Alembic would reject the new schema.
func (g *guestbook) answer500() {
	g.writeMigration("ALTER TABLE entries ADD author text")
	g.pushBroken("Add a column and misspell a template", "index.html", "idnex.html", "status 500")
}

// deleteRows pushes a migration that deletes all rows, restores them, and removes the migration from the work tree.
func (g *guestbook) deleteRows() {
	before := slices.Clone(g.rows) // later ones may or may not be in the backup
	g.editHeading()
	file := g.writeMigration("DELETE FROM entries")
	g.pushGood("Delete spam", 1)
	if n := len(g.missing(before)); n != len(before) {
		g.T.Fatalf("the migration has deleted %d of %d rows", n, len(before))
	}
	if err := g.sign("too-late"); err != nil {
		g.T.Fatal(err)
	}

	g.do("stack rollback --data --yes guestbook")
	if len(g.missing([]string{"too-late"})) == 0 {
		g.T.Fatal("the restored database has a row that was written after the migration")
	}
	g.repo.Git("rm", "-q", file)
	g.rows, g.schema = before, g.schema-1
}

// edit replaces the first occurrence of a text in a file of the work tree.
func (g *guestbook) edit(file, from, to string) {
	path := filepath.Join(g.repo.Dir, file)
	text, err := os.ReadFile(path)
	if err != nil || !strings.Contains(string(text), from) {
		g.T.Fatalf("%s has no %q: %v", file, from, err)
	}
	fleet.WriteFile(g.T, path, strings.Replace(string(text), from, to, 1))
}

// editHeading returns a text that the page has only from now until the next call.
func (g *guestbook) editHeading() string {
	heading := fmt.Sprintf("<h1>%d ", g.day)
	g.edit("templates/index.html", "<h1>", heading)
	return heading
}

func (g *guestbook) writeMigration(sql string) (file string) {
	g.schema++
	file = fmt.Sprintf("migrations/versions/%d.py", g.schema)
	fleet.WriteFile(g.T, filepath.Join(g.repo.Dir, file), fmt.Sprintf(migrationSource, g.schema, g.schema-1, sql))
	return file
}

func (g *guestbook) pushGood(subject string, builds int) {
	if _, lost := g.push(subject, cluster.Served, "", builds); len(lost) > 0 {
		g.T.Errorf("%s: %d requests were lost, from\n%s\nto\n%s", subject, len(lost), lost[0], lost[len(lost)-1])
	}
}

// pushBroken pushes a typo in web.py, which must be rolled back. It then corrects the work tree for the next commit.
func (g *guestbook) pushBroken(subject, word, typo, reason string) {
	g.editHeading()
	g.edit("web.py", word, typo)
	failed, _ := g.push(subject, cluster.Failed, reason, 1)
	g.isUndone(failed.Commit.ID, reason)
	g.Prints(g.manager, "status", "was not deployed")
	g.edit("web.py", typo, word)
}

// push deploys the work tree while a visitor uses the site. It returns the commit's revision, and the visitor's errors.
func (g *guestbook) push(subject string, phase cluster.Phase, reason string, builds int) (*cluster.Revision, []string) {
	ctx, stop := context.WithCancel(g.T.Context())
	lost := make(chan []string, 1)
	interval := 200 * time.Millisecond
	if phase == cluster.Failed { // requests may fail, so there is no short outage to find
		interval = time.Second
	}
	go func() { lost <- g.visit(interval, ctx.Done()) }()

	commit := g.repo.Push(subject)
	g.Try(g.manager, "stack follow guestbook --branch main") // polls at once, and waits for the run
	run := g.checkRun(commit, phase, reason, builds)
	stop()
	return run, <-lost
}

// checkRun checks how the revision of a commit ends, and how many images it has built.
func (g *guestbook) checkRun(commit string, phase cluster.Phase, reason string, builds int) *cluster.Revision {
	run := g.ends(commit, phase, reason).Runs.Newest()
	if len(run.Blocked) > 0 {
		g.T.Fatalf("the commit is held: %v", run.Blocked)
	}
	if n := strings.Count(g.do("stack history --log guestbook "+commit[:7]), "Building "); n != builds {
		g.T.Errorf("commit %d has %d builds, want %d", g.day, n, builds)
	}
	return run
}

// visit signs and reads the guestbook until stop is closed, and returns the errors. It owns g.rows meanwhile.
func (g *guestbook) visit(interval time.Duration, stop <-chan struct{}) (lost []string) {
	pace := time.Tick(interval)
	for n := 0; ; n++ {
		for _, err := range []error{g.sign(fmt.Sprintf("day-%d-%d", g.day, n)), g.read("Guestbook")} {
			if err != nil {
				lost = append(lost, time.Now().Format(time.StampMilli)+" "+err.Error())
			}
		}
		select {
		case <-stop:
			return lost
		case <-pace:
		}
	}
}

// sign posts a message, and records it if the site acknowledges it.
func (g *guestbook) sign(message string) error {
	resp, err := g.client.PostForm(guestbookURL, url.Values{"message": {message}})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != http.StatusSeeOther {
		return fmt.Errorf("POST: %s from %q, %v", resp.Status, resp.Header.Get("Server"), err)
	}
	g.rows = append(g.rows, message)
	return nil
}

// read returns an error unless the page has a text.
func (g *guestbook) read(text string) error {
	a, err := webclient.Request(g.client, http.MethodGet, guestbookURL)
	if err == nil && (a.StatusCode != http.StatusOK || !strings.Contains(a.Text, text)) {
		return fmt.Errorf("GET: want %q, got %s: %.200q", text, a.Status, a.Text)
	}
	return err
}

func (g *guestbook) query(sql string) string {
	return g.do("exec guestbook_db psql -U postgres -Atc", sql)
}

// missing returns the messages that the database does not have.
func (g *guestbook) missing(messages []string) []string {
	stored := strings.Fields(g.query("SELECT message FROM entries"))
	return slices.DeleteFunc(slices.Clone(messages), func(m string) bool { return slices.Contains(stored, m) })
}

// check compares the page, the schema and the rows with what they should be, and sees that the worker works. It does
// not wait for the page, since a run or a rollback ends only when the stack serves.
func (g *guestbook) check() {
	message := fmt.Sprint("day-", g.day)
	if err := errors.Join(g.read(g.heading), g.sign(message)); err != nil {
		g.T.Fatal(err)
	}
	if schema := g.query("SELECT version_num FROM alembic_version"); schema != strconv.Itoa(g.schema) {
		g.T.Fatalf("the database is at migration %s, want %d", schema, g.schema)
	}
	if lost := g.missing(g.rows); len(lost) > 0 {
		g.T.Fatalf("%d of %d rows are lost, the first is %s", len(lost), len(g.rows), lost[0])
	}
	g.Eventually("the worker's count", func() string { return fleet.ErrorText(g.read(message + " <small>Words: 1")) })
}
