//go:build root

package image

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/jsonstream"
)

func TestPullAllTags(t *testing.T) {
	reg := realRegistry(t)
	from, to := newStore(t), newStore(t)
	for _, tag := range []string{"1", "2", "new"} {
		data, _ := dockerArchive(t, tag, reg+"/bee:"+tag)
		load(t, from, data)
		if err := from.Push(t.Context(), reg+"/bee:"+tag, nil, nil, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := to.PullAll(t.Context(), reg+"/bee", nil, nil, nil); err != nil {
		t.Fatal(err)
	}
	got := tags(t, to, nil)
	slices.Sort(got)
	if diff := cmp.Diff([]string{reg + "/bee:1", reg + "/bee:2", reg + "/bee:new"}, got); diff != "" {
		t.Error(diff)
	}
	err := to.PullAll(t.Context(), reg+"/wasp", nil, nil, nil)
	if want := "pull access denied for " + reg + "/wasp, repository does not exist or may require 'docker login': name unknown: repository name not known to registry"; err == nil || err.Error() != want {
		t.Errorf("no such repository: %v", err)
	}
}

func TestImportFromAnAddress(t *testing.T) {
	s := newStore(t)
	body := tarOf(t, file{"hello", "there"})
	at := serveAt(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", fmt.Sprint(len(body)))
		switch r.URL.Path {
		case "/rootfs.tar":
			w.Write(body)
		case "/cut.tar":
			w.Write(body[:700])
		default:
			http.NotFound(w, r)
		}
	})
	var said []string
	say := func(m jsonstream.Message) { said = append(said, m.Status) }
	get := func(address string) error {
		tar, err := s.Fetch(t.Context(), address, say)
		if err != nil {
			return err
		}
		defer tar.Close()
		_, err = s.Import(t.Context(), tar, "fetched:1", "", nil, nil)
		return err
	}
	if err := get(at + "/rootfs.tar"); err != nil {
		t.Fatal(err)
	}
	if want := "Downloading from http://" + at + "/rootfs.tar"; said[0] != want || !slices.Contains(said, "Importing") {
		t.Errorf("import output = %q, want the download and import steps", said)
	}
	if _, err := s.Resolve(t.Context(), "fetched:1"); err != nil {
		t.Error(err)
	}
	if err := get("http://" + at + "/cut.tar"); err == nil || !strings.Contains(err.Error(), "unexpected EOF") {
		t.Errorf("cut off: %v", err)
	}
	if err := get("http://" + at + "/none"); !errdefs.IsNotFound(err) || !strings.Contains(err.Error(), "with status 404 Not Found") {
		t.Errorf("nothing there: %v", err)
	}
	if err := get("file:///etc/passwd"); !errdefs.IsInvalidArgument(err) {
		t.Errorf("no address: %v", err)
	}
}

func TestPruneByLabel(t *testing.T) {
	s := newStore(t)
	for _, body := range []string{"one", "two"} {
		data, _ := dockerArchive(t, body, body+":1")
		load(t, s, data)
	}
	if _, err := s.Prune(t.Context(), true, func(l map[string]string, _ int64) bool { return l["body"] == "one" }); err != nil {
		t.Fatal(err)
	}
	if left := tags(t, s, nil); !slices.Equal(left, []string{"two:1"}) {
		t.Errorf("left: %q", left)
	}
}
