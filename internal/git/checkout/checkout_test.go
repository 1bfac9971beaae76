package checkout

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/git"
	"github.com/skep-dev/skep/internal/testenv"
)

// serve runs a script in the new repository app, commits, and serves it and its siblings with git's own server.
func serve(t *testing.T, script string) (remote git.Remote, commit string) {
	t.Helper()
	program, err := exec.LookPath("git")
	if err != nil {
		testenv.Missing(t, "%v", err)
	}

	dir := t.TempDir()
	cmd := exec.Command("sh", "-ec", `
		git config --global user.name team; git config --global user.email team@example.com; git config --global protocol.file.allow always
		repo() { git init -q -b main ~/$1; cd ~/$1; }
		commit() { git add -A; git commit -qm "$1"; }
		repo app; `+script+`
		commit subject`)
	cmd.Env = []string{"HOME=" + dir, "PATH=" + os.Getenv("PATH")}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatal(err, string(out))
	}
	backend := &cgi.Handler{Path: program, Args: []string{"http-backend"}, Env: []string{"GIT_PROJECT_ROOT=" + dir, "GIT_HTTP_EXPORT_ALL=1"}}
	backend.Stderr = io.Discard
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, token, _ := r.BasicAuth(); token != "token" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		backend.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	remote, _ = git.NewRemote(cluster.GitAccess{URL: server.URL + "/app", Token: "token"})
	branches, err := git.List(t.Context(), remote.Access)
	if err != nil || branches.Default != "main" {
		t.Fatal(branches, err)
	}
	return remote, branches.Commits["main"]
}

var small = Limits{Bytes: 1 << 20, Entries: 20, Submodules: 2}

func TestACommitHasItsModesLinksAndSubmodules(t *testing.T) {
	remote, commit := serve(t, `
		(repo inner; echo inner >file; commit inner)
		(repo lib; git submodule -q add ../inner; echo pinned >file; commit pinned)
		git submodule -q add ../lib vendor/lib
		(cd ~/lib; echo newer >file; commit newer)
		echo run >run; chmod +x run; ln -s run link; touch empty`)
	dir := t.TempDir()
	if c, err := Branch(t.Context(), remote, "main", commit, dir, small); err != nil || c.Author != "team" || c.Subject != "subject" || len(c.Missing) > 0 {
		t.Fatal(c, err)
	}
	for name, want := range map[string]string{"vendor/lib/file": "pinned\n", "vendor/lib/inner/file": "inner\n", "link": "run\n", "empty": ""} {
		if got, err := os.ReadFile(filepath.Join(dir, name)); string(got) != want || err != nil {
			t.Errorf("%s has %q, %v", name, got, err)
		}
	}
	if info, err := os.Stat(filepath.Join(dir, "run")); err != nil || info.Mode()&0o100 == 0 {
		t.Errorf("run is not executable: %v", err)
	}
	if _, err := Branch(t.Context(), remote, "main", strings.Repeat("1", 40), t.TempDir(), small); !errors.Is(err, ErrMoved) {
		t.Errorf("another commit: %v", err)
	}
}

func TestACommitWithTheFilesOfItsParentIsEmpty(t *testing.T) {
	const allowEmpty = `; commit() { git add -A; git commit -qm "$1" --allow-empty; }`

	for script, empty := range map[string]bool{
		"echo a >file": false,
		"echo a >file; commit first; echo b >file": false,
		"echo a >file; commit first":               true,
		// The parent is larger than the limit.
		"echo a >file; head -c 1200000 /dev/urandom >large; commit first; rm large": false,
	} {
		remote, commit := serve(t, script+allowEmpty)
		if c, err := Branch(t.Context(), remote, "main", commit, t.TempDir(), small); err != nil || c.Empty != empty {
			t.Errorf("%s: got %+v, %v", script, c, err)
		}
	}
}

// Git sends similar files as deltas. These copy from their bases out of order.
func TestSimilarLargeFilesKeepTheirContent(t *testing.T) {
	want, dir := t.TempDir(), t.TempDir()
	remote, commit := serve(t, `
		seq 300000 >b.txt
		(seq 1001 2000; seq 1000; seq 10001 300000) >a.txt
		(tail -n 1000 a.txt; head -n 200000 a.txt) >c.txt
		head -n 100000 a.txt >d.txt
		cp *.txt `+want)
	if _, err := Branch(t.Context(), remote, "main", commit, dir, Limits{Bytes: 8 << 20, Entries: 4}); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("git", "diff", "--no-index", "--stat", "--exit-code", want, dir).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

func TestALargeFileIsNotHeldInMemory(t *testing.T) {
	remote, commit := serve(t, "head -c 64000000 /dev/zero >video")

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := Branch(t.Context(), remote, "main", commit, t.TempDir(), Limits{Bytes: 1 << 30, Entries: 4})
	runtime.ReadMemStats(&after)

	if allocated := after.TotalAlloc - before.TotalAlloc; err != nil || allocated > 16<<20 {
		t.Errorf("the checkout has allocated %d MiB: %v", allocated>>20, err)
	}
}

func TestRefusedCommits(t *testing.T) {
	for script, reason := range map[string]string{
		"head -c 2000000 /dev/zero >zeros":    "may have 1MiB",
		"head -c 2000000 /dev/urandom >noise": "may have 1MiB",
		"touch $(seq 21)":                     "20 files",
	} {
		remote, commit := serve(t, script)
		_, err := Branch(t.Context(), remote, "main", commit, t.TempDir(), small)
		if err == nil || !strings.Contains(err.Error(), reason) || errors.Is(err, ErrDownload) {
			t.Errorf("%s: want %q, got %v", script, reason, err)
		}
	}
}

func TestCredentialsStayOnTheirHost(t *testing.T) {
	parent, _ := git.NewRemote(cluster.GitAccess{URL: "git@example.com:team/shop.git", Token: "token"})
	for address, own := range map[string]bool{"../lib.git": true, "https://example.com/team/lib.git": true, "git@example.org:team/lib.git": false} {
		all, err := remotesFor(parent, address)
		if err != nil || (all[0].Access.Token != "") != own || all[0].PublicOnly == own || own && all[0].URL.Path != "team/lib.git" {
			t.Errorf("%s: %+v, %v", address, all, err)
		}
	}
}

const addLib = "(repo lib; touch file; commit lib); git submodule -q add ../lib; "

func TestUnreadableFilesAreMissing(t *testing.T) {
	const set, pointer = addLib + "git config -f .gitmodules submodule.lib.", "echo " + lfsPointer + "v1 >video"
	for _, c := range []struct{ script, path, reason string }{
		{pointer, "video", "video is stored in Git LFS"},
		{"(repo lib; " + pointer + "; commit lib); git submodule -q add ../lib", "lib/video", "Git LFS"},
		{set + "url https://127.0.0.2/lib", "lib", "the address is private"},
		{set + "url file:///srv/lib", "lib", "invalid URL"},
		{set + "url ../deleted", "lib", "404"},
		{addLib + "(cd lib; touch new; commit unpushed)", "lib", "push it"},
		{set + "update none", "lib", ""},
	} {
		remote, commit := serve(t, c.script+"; touch written-last")
		dir := t.TempDir()
		got, err := Branch(t.Context(), remote, "main", commit, dir, small)
		if reason, missing := got.Missing[c.path]; err != nil || missing != (c.reason != "") || !strings.Contains(reason, c.reason) {
			t.Errorf("%s: %v, %v", c.script, got, err)
		}
		for _, name := range []string{c.path, "written-last"} {
			if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
				t.Errorf("%s: %v", c.script, err)
			}
		}
	}
}

func TestACommitNeedNotBeAHead(t *testing.T) {
	for _, allowed := range []string{"true", "false"} {
		ids := t.TempDir()
		remote, _ := serve(t, `git config uploadpack.allowReachableSHA1InWant `+allowed+`
			version() { echo $1 >file; commit $1; printf %s $(git rev-parse HEAD) >`+ids+`/$1; }
			version old
			git checkout -q --detach; version v1; git tag v1; version v2; git tag -am release v2; git checkout -q main
			for i in $(seq 20); do git commit -qm $i --allow-empty; done
			version recent; echo head >file`)
		branches, _ := git.List(t.Context(), remote.Access)
		for _, name := range []string{"old", "recent", "v1", "v2"} {
			id, _ := os.ReadFile(filepath.Join(ids, name))
			if name[0] == 'v' && branches.Tags[name] != string(id) {
				t.Errorf("%s is %s, but the tags are %v", name, id, branches.Tags)
			}
			dir := t.TempDir()
			_, err := Exact(t.Context(), remote, "main", name, string(id), dir, small)
			if got, _ := os.ReadFile(filepath.Join(dir, "file")); err != nil || string(got) != name+"\n" {
				t.Errorf("allowed %s: %s has %q, %v", allowed, name, got, err)
			}
		}
		id := strings.Repeat("1", 40)
		_, err := Exact(t.Context(), remote, "main", id, id, t.TempDir(), small)
		if err == nil || errors.Is(err, ErrDownload) || !strings.Contains(err.Error(), id+" was not found") {
			t.Errorf("allowed %s: an unknown commit: %v", allowed, err)
		}
	}
}

func TestAnOutageIsNotTheFaultOfTheCommit(t *testing.T) {
	origin, commit := serve(t, addLib+"true")
	backend := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: origin.URL.Server()})
	for _, route := range []string{"/app/info/refs", "/app/git-upload-pack", "/lib/info/refs", "/lib/git-upload-pack"} {
		for _, fault := range []string{"429", "503", "ERR", "cut", "timeout"} {
			ctx, cancel := context.WithCancel(t.Context())
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				answer := httptest.NewRecorder()
				backend.ServeHTTP(answer, r)
				w.Header().Set("Content-Type", answer.Header().Get("Content-Type"))
				switch {
				case r.URL.Path != route:
					io.Copy(w, answer.Body)
				case fault == "429":
					w.WriteHeader(http.StatusTooManyRequests)
				case fault == "503":
					w.WriteHeader(http.StatusServiceUnavailable)
				case fault == "ERR":
					io.WriteString(w, "0011ERR throttled")
				case fault == "cut":
					io.CopyN(w, answer.Body, int64(answer.Body.Len()/2))
				case fault == "timeout":
					cancel()
				}
			}))
			remote, _ := git.NewRemote(cluster.GitAccess{URL: server.URL + "/app", Token: "token"})
			if _, err := Exact(ctx, remote, "main", commit, commit, t.TempDir(), small); !errors.Is(err, ErrDownload) {
				t.Errorf("%s at %s: %v", fault, route, err)
			}
			cancel()
			server.Close()
		}
	}
}
