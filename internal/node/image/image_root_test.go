//go:build root

package image

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/events"
	dockerimage "github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/node/engine/layers"
	"github.com/skep-dev/skep/internal/testenv"
)

func needRoot(t *testing.T) {
	t.Helper()
	testenv.NeedRoot(t)
}

// newStore opens a new store. change adapts its configuration.
func newStore(t *testing.T, change ...func(*Config)) *Store {
	t.Helper()
	needRoot(t)
	l, err := layers.Open(t.Context(), layers.Config{Root: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	cfg := Config{Client: l.Client, Snapshotter: l.Snapshotter}
	for _, c := range change {
		c(&cfg)
	}
	return New(cfg)
}

type file struct{ name, body string }

func tarOf(t *testing.T, files ...file) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, f := range files {
		if err := w.WriteHeader(&tar.Header{Name: f.name, Mode: 0o755, Size: int64(len(f.body)), Typeflag: tar.TypeReg}); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write([]byte(f.body)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// dockerArchive returns an image with one layer in the format of docker save. It also returns the image's id
// after a load: the digest of the manifest that is generated for it.
func dockerArchive(t *testing.T, body string, names ...string) (data []byte, id string) {
	t.Helper()
	layer := tarOf(t, file{"etc/content", body})
	cfg, err := json.Marshal(map[string]any{
		"architecture": "amd64", "os": "linux", "created": "2024-05-06T07:08:09Z",
		"config":  map[string]any{"Cmd": []string{"/bin/show"}, "Labels": map[string]string{"body": body}, "Healthcheck": map[string]any{"Test": []string{"CMD", "true"}}},
		"rootfs":  map[string]any{"type": "layers", "diff_ids": []string{digest.FromBytes(layer).String()}},
		"history": []any{map[string]any{"created": "2024-05-06T07:08:09Z", "created_by": "add " + body}, map[string]any{"created_by": "CMD", "empty_layer": true}},
	})
	if err != nil {
		t.Fatal(err)
	}
	manifest, err := json.Marshal([]any{map[string]any{"Config": "config.json", "RepoTags": names, "Layers": []string{"layer.tar"}}})
	if err != nil {
		t.Fatal(err)
	}
	data = tarOf(t, file{"layer.tar", string(layer)}, file{"config.json", string(cfg)}, file{"manifest.json", string(manifest)})
	made, err := json.Marshal(ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: images.MediaTypeDockerSchema2Manifest,
		Config: ocispec.Descriptor{MediaType: images.MediaTypeDockerSchema2Config, Digest: digest.FromBytes(cfg), Size: int64(len(cfg))},
		Layers: []ocispec.Descriptor{{MediaType: images.MediaTypeDockerSchema2Layer, Digest: digest.FromBytes(layer), Size: int64(len(layer))}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return data, digest.FromBytes(made).String()
}

func load(t *testing.T, s *Store, data []byte) (said string) {
	t.Helper()
	err := s.Load(t.Context(), bytes.NewReader(data), func(m jsonstream.Message) { said += m.Stream })
	if err != nil {
		t.Fatal(err)
	}
	return said
}

func tags(t *testing.T, s *Store, filters map[string]map[string]bool) (all []string) {
	t.Helper()
	list, err := s.List(t.Context(), ListOptions{Filters: filters})
	if err != nil {
		t.Fatal(err)
	}
	for _, i := range list {
		all = append(all, strings.Join(i.RepoTags, " "))
	}
	return all
}

func TestLoadResolveInspect(t *testing.T) {
	s := newStore(t)
	data, id := dockerArchive(t, "one", "web:1", "example.com/team/web:1")
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	z.Write(data)
	z.Close()
	said := load(t, s, zipped.Bytes())
	if want := "Loaded image: web:1\nLoaded image: example.com/team/web:1\n"; said != want {
		t.Errorf("load output = %q, want %q", said, want)
	}
	for _, ref := range []string{"web:1", "docker.io/library/web:1", "example.com/team/web:1", id, strings.TrimPrefix(id, "sha256:"), id[7:15]} {
		img, err := s.Resolve(t.Context(), ref)
		if err != nil {
			t.Errorf("%s: %v", ref, err)
			continue
		}
		if img.ID != id || img.Config.Config.Cmd[0] != "/bin/show" || img.Ext.Healthcheck == nil {
			t.Errorf("%s: got %+v", ref, img)
		}
		if _, err := s.client.SnapshotService(s.snapshotter).Stat(s.withNamespace(t.Context()), img.ChainID); err != nil {
			t.Errorf("%s is not unpacked: %v", ref, err)
		}
	}
	in, err := s.Inspect(t.Context(), "web:1", InspectOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"web:1", "example.com/team/web:1"}, in.RepoTags); diff != "" {
		t.Error(diff)
	}
	if in.Size <= 0 || in.Created != "2024-05-06T07:08:09Z" || len(in.RootFS.Layers) != 1 || in.RepoDigests[0] != "web@"+id {
		t.Errorf("inspect: %+v", in)
	}
	h, err := s.History(t.Context(), "web:1", nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(h) != 2 || h[0].ID != id || h[0].CreatedBy != "CMD" || h[0].Size != 0 || h[1].ID != "<missing>" || h[1].Size == 0 {
		t.Errorf("history: %+v", h)
	}
}

func TestUnknownAndInvalidNames(t *testing.T) {
	s := newStore(t)
	for ref, want := range map[string]string{
		"nope":                   "No such image: nope:latest",
		"nope:3":                 "No such image: nope:3",
		strings.Repeat("ab", 32): "No such image: " + strings.Repeat("ab", 32),
		"abcdef":                 "No such image: abcdef:latest",
	} {
		_, err := s.Resolve(t.Context(), ref)
		if !errdefs.IsNotFound(err) || err.Error() != want {
			t.Errorf("%s: %v, want %s", ref, err, want)
		}
	}
	_, err := s.Resolve(t.Context(), "UPPER")
	if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "must be lowercase") {
		t.Errorf("UPPER: %v", err)
	}
	if err := s.Tag(t.Context(), "nope", "sha256:x"); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "digest algorithm as name") {
		t.Errorf("a name like a digest: %v", err)
	}
	for name, data := range map[string][]byte{"garbage": []byte("not a tar at all"), "empty": nil, "foreign tar": tarOf(t, file{"x", "y"})} {
		if err := s.Load(t.Context(), bytes.NewReader(data), nil); !errdefs.IsInvalidArgument(err) {
			t.Errorf("load of %s: %v", name, err)
		}
	}
	if got := tags(t, s, nil); len(got) != 0 {
		t.Errorf("errors left images: %v", got)
	}
}

func TestMovedNameLeavesDanglingImage(t *testing.T) {
	s := newStore(t)
	first, firstID := dockerArchive(t, "one", "web:latest")
	second, _ := dockerArchive(t, "two", "web:latest")
	load(t, s, first)
	if said := load(t, s, second); !strings.Contains(said, "renaming the old one with ID "+firstID) {
		t.Errorf("load output = %q, want it to report the renamed image", said)
	}
	dangling, err := s.List(t.Context(), ListOptions{Filters: map[string]map[string]bool{"dangling": {"true": true}}})
	if err != nil {
		t.Fatal(err)
	}
	if len(dangling) != 1 || dangling[0].ID != firstID {
		t.Fatalf("dangling: %+v", dangling)
	}
	if _, err := s.Resolve(t.Context(), firstID); err != nil {
		t.Errorf("dangling image: %v", err)
	}
	report, err := s.Prune(t.Context(), false, matchAll)
	if err != nil {
		t.Fatal(err)
	}
	if len(report.ImagesDeleted) == 0 || report.ImagesDeleted[0].Deleted != firstID || report.SpaceReclaimed == 0 {
		t.Errorf("prune: %+v", report)
	}
	if diff := cmp.Diff([]string{"web:latest"}, tags(t, s, nil)); diff != "" {
		t.Error(diff)
	}
	load(t, s, first) // the image has a name again: only the other one is dangling
	if err := s.Tag(t.Context(), "web", "kept:1"); err != nil {
		t.Fatal(err)
	}
	load(t, s, second)
	if diff := cmp.Diff([]string(nil), tags(t, s, map[string]map[string]bool{"dangling": {"true": true}})); diff != "" {
		t.Error(diff)
	}
}

func TestFilters(t *testing.T) {
	s := newStore(t)
	one, _ := dockerArchive(t, "one", "team/web:1", "db:1")
	two, _ := dockerArchive(t, "two", "team/web:2")
	load(t, s, one)
	load(t, s, two)
	for _, c := range []struct {
		key, value string
		want       []string
	}{
		{"reference", "team/*", []string{"team/web:2", "team/web:1"}},
		{"reference", "db", []string{"db:1"}},
		{"reference", "*:2", nil},
		{"reference", "docker.io/library/db", []string{"db:1"}},
		{"reference", "docker.io/db:1", []string{"db:1"}},
		{"reference", "library/db", []string{"db:1"}},
		{"reference", "index.docker.io/team/*", []string{"team/web:2", "team/web:1"}},
		{"reference", "quay.io/library/db", nil},
		{"label", "body=two", []string{"team/web:2"}},
		{"label", "nothing", nil},
		{"until", "2020-01-01", nil},
	} {
		got := tags(t, s, map[string]map[string]bool{c.key: {c.value: true}})
		if len(got) != len(c.want) {
			t.Errorf("%s=%s: %q, want %q", c.key, c.value, got, c.want)
			continue
		}
		for _, w := range c.want {
			if !strings.Contains(strings.Join(got, " "), w) {
				t.Errorf("%s=%s: %q, want %q", c.key, c.value, got, c.want)
			}
		}
	}
	if _, err := s.List(t.Context(), ListOptions{Filters: map[string]map[string]bool{"colour": {"red": true}}}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("unknown filter: %v", err)
	}
	// Images that are shipped with the daemon are not pruned.
	s.bundled = []string{"db:1"}
	if _, err := s.Prune(t.Context(), true, matchAll); err != nil {
		t.Fatal(err)
	}
	if left := tags(t, s, nil); len(left) != 1 || !strings.Contains(left[0], "db:1") {
		t.Errorf("after prune --all: %q", left)
	}
}

func TestRemoveInDockersWords(t *testing.T) {
	var user string
	var running bool
	s := newStore(t, func(c *Config) { c.InUse = func(string) (string, bool) { return user, running } })
	data, id := dockerArchive(t, "one", "web:1", "web:2")
	load(t, s, data)
	remove := func(ref string, force bool) (lines []dockerimage.DeleteResponse, text string) {
		lines, err := s.Remove(t.Context(), ref, force, true)
		if err != nil {
			text = err.Error()
		}
		return lines, text
	}
	if _, err := remove(id[7:19], false); err != "conflict: unable to delete "+id[7:19]+" (must be forced) - image is referenced in multiple repositories" {
		t.Errorf("two names by id: %s", err)
	}
	user = strings.Repeat("c", 64)
	if lines, err := remove("web:1", false); err != "" || cmp.Diff([]dockerimage.DeleteResponse{{Untagged: "web:1"}}, lines) != "" {
		t.Errorf("one of two names: %v %s", lines, err)
	}
	if _, err := remove("web:2", false); err != `conflict: unable to remove repository reference "web:2" (must force) - container cccccccccccc is using its referenced image `+id[7:19] {
		t.Errorf("last name of a used image: %s", err)
	}
	if _, err := remove(id, false); err != "conflict: unable to delete "+id[7:19]+" (must be forced) - image is being used by stopped container cccccccccccc" {
		t.Errorf("used by a stopped container: %s", err)
	}
	running = true
	if _, err := remove(id, true); err != "conflict: unable to delete "+id[7:19]+" (cannot be forced) - image is being used by running container cccccccccccc" {
		t.Errorf("used by a running container: %s", err)
	}
	if lines, err := remove("web:2", true); err != "" || len(lines) != 1 {
		t.Errorf("forced name of a running container's image: %v %s", lines, err)
	}
	if _, err := s.Resolve(t.Context(), id); err != nil {
		t.Errorf("the image a container runs is gone: %v", err)
	}
	user = ""
	lines, err := remove(id, false)
	if err != "" || len(lines) != 2 || lines[0].Deleted != id {
		t.Errorf("dangling: %v %s", lines, err)
	}
	if _, err := remove("web:2", false); err != "No such image: web:2" {
		t.Errorf("removed: %s", err)
	}
}

func TestImportAndSaveAgain(t *testing.T) {
	s := newStore(t)
	id, err := s.Import(t.Context(), bytes.NewReader(tarOf(t, file{"bin/x", "binary"})), "mine:1", "Imported from -", []string{
		`CMD ["/bin/x","-v"]`, "ENTRYPOINT echo hi", `ENV A=1 B="two words"`, "ENV C three words", "EXPOSE 80 53/udp", "WORKDIR srv",
		"USER 1000:1000", `LABEL a.b="c d"`, "VOLUME /data", "STOPSIGNAL SIGQUIT", "ONBUILD RUN true", `HEALTHCHECK --interval=5s --retries=2 CMD curl localhost`,
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
	var saved bytes.Buffer
	if err := s.Save(t.Context(), []string{"mine:1"}, &saved); err != nil {
		t.Fatal(err)
	}
	other := newStore(t)
	load(t, other, saved.Bytes())
	in, err := other.Inspect(t.Context(), "mine:1", InspectOptions{})
	if err != nil {
		t.Fatal(err)
	}
	c := in.Config
	if in.ID != id || in.Comment != "Imported from -" {
		t.Errorf("id %s comment %q, want %s", in.ID, in.Comment, id)
	}
	got := map[string]any{"cmd": c.Cmd, "entry": c.Entrypoint, "env": c.Env, "dir": c.WorkingDir, "user": c.User, "label": c.Labels["a.b"], "stop": c.StopSignal,
		"ports": len(c.ExposedPorts), "volumes": len(c.Volumes), "onbuild": c.OnBuild, "test": c.Healthcheck.Test, "interval": c.Healthcheck.Interval, "retries": c.Healthcheck.Retries}
	want := map[string]any{"cmd": []string{"/bin/x", "-v"}, "entry": []string{"/bin/sh", "-c", "echo hi"}, "env": []string{"A=1", "B=two words", "C=three words"}, "dir": "/srv",
		"user": "1000:1000", "label": "c d", "stop": "SIGQUIT", "ports": 2, "volumes": 1, "onbuild": []string{"RUN true"},
		"test": []string{"CMD-SHELL", "curl localhost"}, "interval": 5 * time.Second, "retries": 2}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

// TestSaveOfARepository checks that a name without a tag selects all tags, even if none is "latest".
func TestSaveOfARepository(t *testing.T) {
	s := newStore(t)
	one, id := dockerArchive(t, "one", "team/web:1", "team/web:old", "other:1")
	two, _ := dockerArchive(t, "two", "team/web:2")
	load(t, s, one)
	load(t, s, two)
	said := func(refs ...string) []string {
		t.Helper()
		var saved bytes.Buffer
		if err := s.Save(t.Context(), refs, &saved); err != nil {
			t.Fatal(err)
		}
		said := strings.Split(strings.TrimSpace(load(t, s, saved.Bytes())), "\n")
		slices.Sort(said)
		return said
	}
	all := []string{"Loaded image: team/web:1", "Loaded image: team/web:2", "Loaded image: team/web:old"}
	if d := cmp.Diff(all, said("team/web")); d != "" {
		t.Error(d)
	}
	if err := s.Tag(t.Context(), "team/web:2", "team/web"); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(append([]string{all[0], all[1], "Loaded image: team/web:latest"}, all[2]), said("team/web")); d != "" {
		t.Error(d)
	}
	if d := cmp.Diff(all[:1], said("team/web:1")); d != "" {
		t.Error(d)
	}
	if d := cmp.Diff([]string{"Loaded image ID: " + id}, said(id)); d != "" {
		t.Error(d)
	}
	if err := s.Save(t.Context(), []string{"team/db"}, io.Discard); !errdefs.IsNotFound(err) {
		t.Errorf("an unknown repository: %v", err)
	}
}

// TestCompressedArchives checks that load and import accept the same compressions as Docker.
func TestCompressedArchives(t *testing.T) {
	s := newStore(t)
	for _, name := range []string{"testdata/image.tar.xz", "testdata/image.tar.bz2"} {
		packed, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if said := load(t, s, packed); said != "Loaded image: packed:1\n" {
			t.Errorf("%s: load output = %q, want packed:1 loaded", name, said)
		}
		id, err := s.Import(t.Context(), bytes.NewReader(packed), "", "", nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		if in, err := s.Inspect(t.Context(), id, InspectOptions{}); err != nil || in.RootFS.Layers[0] != "sha256:b62efc6472f3bbd48d97452f47067243b03b483b3aedf0ec4dce8e068fa5687e" {
			t.Errorf("%s was imported as %+v, %v", name, in.RootFS, err)
		}
	}
}

// The partial data of an interrupted load must not affect the next load.
func TestInterruptedLoad(t *testing.T) {
	s := newStore(t)
	one, _ := dockerArchive(t, strings.Repeat("one", 9000), "web:1")
	two, id := dockerArchive(t, strings.Repeat("two", 9000), "web:1")
	if err := s.Load(t.Context(), bytes.NewReader(one[:14000]), nil); err == nil {
		t.Fatal("half an archive was loaded")
	}
	// A stalled load does not block others.
	stalled, client := io.Pipe()
	end := make(chan error, 1)
	go func() { end <- s.Load(t.Context(), stalled, nil) }()
	if _, err := client.Write(one[:14000]); err != nil {
		t.Fatal(err)
	}
	load(t, s, two)
	if img, err := s.Resolve(context.WithoutCancel(t.Context()), "web:1"); err != nil || img.ID != id {
		t.Errorf("%+v %v", img, err)
	}
	client.CloseWithError(io.ErrUnexpectedEOF)
	if err := <-end; err == nil {
		t.Error("half an archive was loaded")
	}
}

// TestImageThatCannotBeUnpacked checks that such an image is stored, but does not take the name of a usable
// one.
func TestImageThatCannotBeUnpacked(t *testing.T) {
	s := newStore(t)
	good, id := dockerArchive(t, "one", "web:1")
	load(t, s, good)
	layer := digest.FromBytes(tarOf(t, file{"etc/content", "two"})).String()
	for _, c := range []struct {
		names []string
		kept  string
	}{{[]string{"new:1"}, "new:1"}, {[]string{"web:1"}, ""}, {nil, ""}} {
		bad, _ := dockerArchive(t, "two", c.names...)
		bad = bytes.Replace(bad, []byte(layer), []byte(digest.FromString("another").String()), 1)
		if err := s.Load(t.Context(), bytes.NewReader(bad), nil); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "cannot be unpacked") {
			t.Errorf("%q: %v", c.names, err)
		}
		got := tags(t, s, nil)
		slices.Sort(got)
		want := []string{c.kept, "web:1"}
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("%q: %s", c.names, d)
		}
		if img, err := s.Resolve(t.Context(), "web:1"); err != nil || img.ID != id {
			t.Errorf("%q: web:1 is %+v, %v", c.names, img, err)
		}
		list, err := s.List(t.Context(), ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		for _, i := range list {
			if i.ID == id {
				continue
			}
			if _, err := s.Remove(t.Context(), i.ID, false, true); err != nil {
				t.Error(err)
			}
		}
	}
}

// TestEventsAndParentOfCommit checks that the new image is published first, and then its name.
func TestEventsAndParentOfCommit(t *testing.T) {
	var told []string
	s := newStore(t, func(c *Config) {
		c.Publish = func(typ events.Type, action events.Action, actor events.Actor) {
			told = append(told, fmt.Sprint(typ, " ", action, " ", actor.ID, " ", actor.Attributes["name"]))
		}
	})
	data, parent := dockerArchive(t, "one", "web:1")
	load(t, s, data)
	told = nil
	id, err := s.Commit(t.Context(), CommitRequest{Parent: parent, Ref: "new", Layer: func(w io.Writer) error {
		_, err := w.Write(tarOf(t, file{"more", "x"}))
		return err
	}})
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff([]string{"image create " + id + " " + id, "image tag " + id + " new:latest"}, told); d != "" {
		t.Error(d)
	}
	if in, err := s.Inspect(t.Context(), id, InspectOptions{}); err != nil || in.Parent != parent {
		t.Errorf("parent %q, want %q: %v", in.Parent, parent, err)
	}
}

// matchAll is the filter of a prune without filters.
func matchAll(map[string]string, int64) bool { return true }
