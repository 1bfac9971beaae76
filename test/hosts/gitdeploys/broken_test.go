//go:build root

package gitdeploys

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/gitea"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// mistake is an edit that breaks the application in testdata/notes. Its name is also that of a branch and a stack.
type mistake struct {
	name           string
	file, from, to string

	code   cluster.FailureCode
	reason string
}

// The first mistake is found soonest, which leaves time for the good updates of its stack.
var mistakes = []mistake{
	{"crash", "web.py", "import flask", "import flsak", cluster.FailedStart, "No module named 'flsak'"},
	{"error", "web.py", "index.html", "idnex.html", cluster.FailedCheck, "status 500"},
	{"database", "compose.yaml", "@db/postgres", "@db/postgers", cluster.FailedCheck, "status 500"},
	{"loop", "web.py", "return page", `return flask.redirect("/")`, cluster.FailedCheck, "in a loop"},
	{
		"https", "web.py", "return page",
		`return flask.abort(500) if flask.request.headers.get("X-Forwarded-Proto") == "https" else page`,
		cluster.FailedCheck, "status 500",
	},
	{"late-crash", "web.py", "return page", "os.kill(os.getppid(), 3); os._exit(1)", cluster.FailedStart, "late-crash_web"},
	{"port", "Dockerfile", ":8000", ":8080", cluster.FailedCheck, "refuses connections"},
	{"host", "web.py", "[script] =", `app.config["TRUSTED_HOSTS"] = ["localhost"]; [script] =`, cluster.FailedCheck, "status 400"},
	{"cut", "web.py", "return page", "return (part.encode() for part in [page, None])", cluster.FailedCheck, "breaks off"},
	{"hang", "web.py", "return page", `__import__("time").sleep(3600)`, cluster.FailedCheck, "gives no answer"},
}

// TestBrokenCommitsMeetNoVisitor pushes each mistake to a stack of its own, since a check takes a minute to fail.
func TestBrokenCommitsMeetNoVisitor(t *testing.T) {
	fleet.Alone(t) // ten builds and thirty new tasks need both cores, or visitors wait until they give up
	n := newNotes(t)

	commits := map[string]string{}
	for _, m := range mistakes {
		commits[m.name] = n.follow(m.name)
	}

	for _, m := range mistakes {
		n.ends(commits[m.name], cluster.Served, "")
		visitors.Await(n.Fleet, "m1", urlOf(m.name), http.StatusOK) // the certificate may follow the deploy
	}

	traffic := map[string]*visitors.Traffic{}
	for _, m := range mistakes {
		traffic[m.name] = visitors.Start(n.Fleet, urlOf(m.name), "m1")
		commits[m.name] = n.push(m.name, 2, m.file, m.from, m.to)
	}

	for i, m := range mistakes {
		failed, undo := n.isUndone(commits[m.name], m.reason)
		if failed.Failure.Code != m.code || undo.BackTo != 1 {
			t.Errorf("%s: want the code %s and a return to revision 1, got %d after %+v", m.name, m.code, undo.BackTo, failed.Failure)
		}
		n.Running("m1", m.name+"_web", 3)

		answers := traffic[m.name].Stop()
		answers.WantNoFailure(t, m.name)
		if !slices.Equal(answers.Versions(), []string{scriptOf(1)}) {
			t.Errorf("%s: only the first version may answer: %v", m.name, answers)
		}
		t.Logf("%s: failed after %v; %v", m.name, failed.Settled().Sub(failed.Started()).Round(time.Second), answers)

		if i == 0 {
			n.updatesLoseNoScript(m.name)
		}
	}
}

// notes is a host with a database, and a repository of the application with a branch for each stack.
type notes struct {
	*site
	forge *gitea.Server
	repo  *gitea.Repo
}

func newNotes(t *testing.T) *notes {
	s := &site{Fleet: fleet.New(t, "m1"), manager: "m1"}
	s.Swarm([]string{"m1"}, nil)
	s.Load("python", "m1")
	s.Load("postgres", "m1")
	s.do("gateway enable --no-acme")
	s.do("network create -d overlay data")
	s.do(fleet.CreateQuiet + "--name db --network data postgres:15")

	n := &notes{site: s, forge: gitea.Start(s.Fleet, "m1")}
	n.repo = n.forge.NewRepo("notes")

	s.Eventually("the database has its table", func() string {
		return s.Try("m1", "exec db psql -h 127.0.0.1 -qc", "CREATE TABLE notes AS SELECT 'Buy milk' AS note").Err
	})

	return n
}

func urlOf(stack string) string { return "https://" + stack + ".test/" }

func scriptOf(version int) string { return fmt.Sprintf("app-%d.js", version) }

// follow pushes the first version to a new branch, and has a stack follow that. It returns the commit.
func (n *notes) follow(stack string) string {
	n.repo.Git("checkout", "-q", "-b", stack)
	commit := n.commit(stack, 1)

	n.do("stack follow -d --pushers-are-admins "+stack+" "+n.repo.HTTPS+" --branch "+stack,
		"--ca-cert", n.forge.CAFile, "--token-file", n.forge.TokenFile)

	return commit
}

// push is like commit, for a stack that follows its branch. It does not wait for the deploy.
func (n *notes) push(stack string, version int, edit ...string) string {
	n.repo.Git("checkout", "-q", stack)
	commit := n.commit(stack, version, edit...)

	if err := n.Call("m1", "POST", "/skep/stacks/"+stack+"/poll", nil, nil); err != nil {
		n.T.Fatal(err)
	}

	return commit
}

// commit pushes the application with the script of a version, and returns the commit. edit is empty, or has a file, a text
// in it and the replacement of that.
func (n *notes) commit(stack string, version int, edit ...string) string {
	n.Run("rm", "-rf", filepath.Join(n.repo.Dir, "static"))
	n.Run("cp", "-rT", "testdata/notes", n.repo.Dir)
	files := []string{"static/" + scriptOf(version), "document.title += '!'\n"}

	if len(edit) > 0 {
		file, from, to := edit[0], edit[1], edit[2]
		text, err := os.ReadFile(filepath.Join(n.repo.Dir, file))
		if err != nil || !strings.Contains(string(text), from) {
			n.T.Fatalf("%s has no %q: %v", file, from, err)
		}
		files = append(files, file, strings.Replace(string(text), from, to, 1))
	}

	return n.repo.Push(fmt.Sprintf("Version %d of %s", version, stack), files...)
}

// updatesLoseNoScript pushes two good versions while a visitor loads the page and then the script that it names.
func (n *notes) updatesLoseNoScript(stack string) {
	ctx, stop := context.WithCancel(n.T.Context())
	defer stop()
	loaded := make(chan visitors.Answers, 1)
	go func() { loaded <- n.loadPages(ctx, urlOf(stack)) }()

	for _, version := range []int{3, 4} {
		n.ends(n.push(stack, version), cluster.Served, "")
	}
	stop()

	answers := <-loaded
	answers.WantNoFailure(n.T, "during good updates")
	if want := []string{scriptOf(1), scriptOf(3), scriptOf(4)}; !slices.Equal(answers.Versions(), want) {
		n.T.Errorf("want the versions %q: %v", want, answers)
	}
	n.T.Logf("good updates: %v", answers)
}

// loadPages requests a page and its script in turn until ctx ends, and returns all answers.
func (n *notes) loadPages(ctx context.Context, url string) (all visitors.Answers) {
	for pace := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-pace {
		answer := visitors.Get(n.Fleet, "m1", url)
		all = append(all, answer)

		_, path, _ := strings.Cut(answer.Text, `<script src="/`)
		path, _, _ = strings.Cut(path, `"`)
		all = append(all, visitors.Get(n.Fleet, "m1", url+path))
	}

	return all
}
