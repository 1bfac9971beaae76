//go:build root

// Package projects deploys projects without a Dockerfile, as scripts/generate-projects.sh has had their generators make
// them.
package projects

import (
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }

// djangoURLs adds a row for each visit to /add. Its page has a style sheet of Django's, and /rows counts the rows.
const djangoURLs = `from uuid import uuid4

from django.contrib.auth.models import Group
from django.http import HttpResponse
from django.templatetags.static import static
from django.urls import path

urlpatterns = [
    path("", lambda request: HttpResponse(f'<link href="{static("admin/css/base.css")}">Hello')),
    path("add", lambda request: HttpResponse(Group.objects.create(name=uuid4()).name)),
    path("rows", lambda request: HttpResponse(Group.objects.count())),
]
`

const goProgram = `package main

import (
	"fmt"
	"log"
	"net/http"
	"os"

	"github.com/google/uuid"
)

func main() {
	http.HandleFunc("/{$}", func(w http.ResponseWriter, r *http.Request) { fmt.Fprintln(w, "Hello", uuid.New()) })
	log.Fatal(http.ListenAndServe(":"+os.Getenv("PORT"), nil))
}
`

type project struct {
	name string
	// file has text, which the first page shows. If content is not empty, it replaces what the generator has written.
	file, text, content string
	// hasAsset is true if the first page names a script or a style sheet.
	hasAsset bool
	// hasRows is true if the project has the paths /add and /rows.
	hasRows bool
	// isStatic is true if no program of the project runs. The others get the volume of uploadsFile, unless they have rows.
	isStatic bool
}

const uploadsFile = "services: {web: {volumes: [uploads:/app/uploads]}}\nvolumes: {uploads: {}}\n"

var projects = []project{
	{name: "express", file: "views/index.pug", text: "Welcome to", hasAsset: true},
	{name: "yarn", file: "views/index.pug", text: "Welcome to", hasAsset: true},
	{name: "vite", file: "index.html", text: "<title>vite", hasAsset: true, isStatic: true},
	{name: "django", file: "mysite/urls.py", text: "Hello", content: djangoURLs, hasAsset: true, hasRows: true},
	{name: "go", file: "main.go", text: "Hello", content: goProgram},
}

// TestGeneratedProjects deploys each project, changes a line and deploys it again. The second deploy must fetch no
// package and lose no row.
func TestGeneratedProjects(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)

	f := fleet.New(t, "m1")
	f.Timeout = 15 * time.Minute
	f.Swarm([]string{"m1"}, nil)
	f.Do("m1", "swarm update --keep-data")
	f.Do("m1", "gateway enable --no-acme --domain apps.test")
	for _, image := range []string{"debian", "golang", "nginx", "node", "python"} {
		f.Load("official-"+image, "m1")
	}

	f.Inside("m1", "ip address add 192.0.2.88/32 dev lo")
	f.Background("m1", generated("mirror")+" 192.0.2.88:8088 "+generated("packages"))

	for _, p := range projects {
		t.Run(p.name, func(t *testing.T) { p.deployTwice(f.In(t)) })
	}
}

func generated(name string) string { return filepath.Join(fleet.Repo(), ".cache", "projects", name) }

func (p project) deployTwice(f *fleet.Fleet) {
	t := f.T
	dir := p.checkOut(t)

	if p.deploy(f, dir) == "" {
		t.Error("the first deploy has fetched no package")
	}
	p.wantPage(f, p.text)
	for _, path := range []string{"/.env", "/.git/HEAD"} {
		if text := visitors.Get(f, "m1", p.url(path)).Text; strings.HasPrefix(text, "TOKEN=") || strings.HasPrefix(text, "ref:") {
			t.Errorf("%s is served: %s", path, text)
		}
	}
	if p.hasRows {
		visitors.Await(f, "m1", p.url("/add"), http.StatusOK)
		f.Says("rows: 1", "m1", "service run "+p.name+"_web python manage.py shell -c",
			"from django.contrib.auth.models import Group; print('rows:', Group.objects.count())")
	} else if !p.isStatic {
		f.Do("m1", "exec "+p.name+"_web.1 touch uploads/photo")
	}

	fleet.Output(t, dir, nil, "sed", "-i", "s/"+p.text+"/& again/", p.file)
	if requests := p.deploy(f, dir); requests != "" {
		t.Errorf("after a changed line, the build has fetched packages:\n%s", requests)
	}
	p.wantPage(f, p.text+" again")

	if p.hasRows {
		if rows := visitors.Await(f, "m1", p.url("/rows"), http.StatusOK).Text; rows != "1" {
			t.Errorf("the database has %s rows after the second deploy, want 1", rows)
		}
	}
}

// checkOut returns a copy of the project as a repository, with a .env that git ignores.
func (p project) checkOut(t *testing.T) string {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(generated(p.name))); err != nil {
		t.Fatalf("%v: run scripts/generate-projects.sh", err)
	}

	if p.content != "" {
		fleet.WriteFile(t, filepath.Join(dir, p.file), p.content)
	}
	if !p.isStatic && !p.hasRows {
		fleet.WriteFile(t, filepath.Join(dir, "compose.skep.yaml"), uploadsFile)
	}
	fleet.WriteFile(t, filepath.Join(dir, ".env"), "TOKEN=of-the-laptop\n")
	fleet.Output(t, dir, nil, "sh", "-ec", "echo .env >>.gitignore; git init -q; git add .")

	return dir
}

// deploy deploys the project in dir, and returns the requests that the mirror has got meanwhile.
func (p project) deploy(f *fleet.Fleet, dir string) string {
	f.T.Helper()
	const readLog = "cat /run/background.log"

	before := f.Inside("m1", readLog)
	if r := f.Shell("m1", "cd "+dir+" && $CLI stack deploy "+p.name); r.Exit != 0 {
		f.T.Fatalf("the deploy has failed:\n%s%s", r.Out, r.Err)
	}

	return strings.TrimPrefix(f.Inside("m1", readLog), before)
}

func (p project) url(path string) string { return "https://" + p.name + ".apps.test" + path }

var assetLink = regexp.MustCompile(`(?:href|src)="(/[^"]+\.(?:css|js))"`)

// wantPage checks that the first page has a text, and that its first script or style sheet is served.
func (p project) wantPage(f *fleet.Fleet, text string) {
	f.T.Helper()

	page := visitors.Await(f, "m1", p.url("/"), http.StatusOK).Text
	if !strings.Contains(page, text) {
		f.T.Fatalf("the page lacks %q:\n%s", text, page)
	}
	if !p.hasAsset {
		return
	}

	link := assetLink.FindStringSubmatch(page)
	if link == nil {
		f.T.Fatalf("the page names no script or style sheet:\n%s", page)
	}

	// A site with a single page answers every unknown path with that page.
	if asset := visitors.Await(f, "m1", p.url(link[1]), http.StatusOK); asset.Text == page {
		f.T.Errorf("%s is answered with the first page", link[1])
	}
}
