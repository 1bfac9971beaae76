package record

import (
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
)

func open(t *testing.T, root string) *Store {
	t.Helper()
	s, err := Open(root, nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// keep adds a container to the store.
func keep(t *testing.T, s *Store, rec Record) *Entry {
	t.Helper()
	e := s.Entry(rec)
	err := s.Reserve(rec.Name, rec.ID)
	if err == nil {
		err = os.MkdirAll(s.Dir(rec.ID), 0o700)
	}
	if err == nil {
		err = e.Save()
	}
	if err != nil {
		t.Fatal(err)
	}
	s.Add(e)
	return e
}

func plain(digit, name string) Record {
	return Record{ID: strings.Repeat(digit, 64), Name: name, Config: &container.Config{}, HostConfig: &container.HostConfig{}}
}

// TestARecordOfAnEarlierDaemon checks that a record from an earlier version is read, and written back
// unchanged. Never regenerate the test data: users have such containers.
func TestARecordOfAnEarlierDaemon(t *testing.T) {
	const id = "8b669bb3b3742eeac1156976ea97bafdc80b5a330bd31049b0c27a231f7d4b86"
	was, err := os.ReadFile("testdata/container.json")
	if err != nil {
		t.Fatal(err)
	}
	root := t.TempDir()
	path := filepath.Join(root, "containers", id, "container.json")
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, was, 0o600); err != nil {
		t.Fatal(err)
	}
	e, err := open(t, root).Find("web")
	if err != nil {
		t.Fatal(err)
	}
	if rec := e.View(); rec.Restarts != 2 || rec.State.Health.Status != container.Healthy || !rec.State.Purge ||
		rec.Sandbox.NetNS == "" || rec.Endpoints[0].Settings.NetworkID != "n1" || !rec.Mounts[0].Anonymous || rec.Shim != "4nvrnf" {
		t.Errorf("read as %+v", rec)
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if err := e.Save(); err != nil {
		t.Fatal(err)
	}
	is, err := os.ReadFile(path)
	if d := cmp.Diff(string(was), string(is)); err != nil || d != "" {
		t.Errorf("written otherwise: %v %s", err, d)
	}
}

// TestCollectorsFindTheName checks that dockerd's config.v2.json is beside a container's log, also for
// containers of earlier versions, and that a dockerd would ignore it.
func TestCollectorsFindTheName(t *testing.T) {
	root := t.TempDir()
	e := keep(t, open(t, root), plain("a", "web"))
	dir := filepath.Join(root, "containers", e.ID)
	name := func() string {
		t.Helper()
		var is struct{ Name, Driver, LogPath string }
		text, err := os.ReadFile(filepath.Join(dir, "config.v2.json"))
		if err = errors.Join(err, json.Unmarshal(text, &is)); err != nil || is.Driver != "skep" || filepath.Dir(is.LogPath) != dir {
			t.Errorf("%+v, %v", is, err)
		}
		return is.Name
	}
	if got := name(); got != "/web" {
		t.Errorf("its name is %q", got)
	}
	if err := e.Update(func(rec *Record) { rec.Name = "shop" }); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(dir, "config.v2.json")); err != nil { // earlier versions did not write it
		t.Fatal(err)
	}
	open(t, root)
	if got := name(); got != "/shop" {
		t.Errorf("after a start its name is %q", got)
	}
	if OfDocker(dir) {
		t.Error("skep's container directory is mistaken for Docker's")
	}
	if err := os.WriteFile(filepath.Join(dir, "config.v2.json"), []byte(`{"ID":"a","Driver":"overlay2"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if !OfDocker(dir) {
		t.Error("Docker's container directory is mistaken for skep's")
	}
}

// TestMigrateImages checks that records that identify an image by its configuration get the current id, once.
// Other records are unchanged.
func TestMigrateImages(t *testing.T) {
	root := t.TempDir()
	s := open(t, root)
	old, lost, today := plain("a", "old"), plain("b", "lost"), plain("c", "today")
	old.ImageID, old.ImageName, lost.ImageID = "config", "web:1", "nothing"
	today.ImageID, today.Manifest = "config", &ocispec.Descriptor{Digest: "m2"}
	for _, rec := range []Record{old, lost, today} {
		keep(t, s, rec)
	}
	for range 2 {
		s = open(t, root)
		s.MigrateImages(func(config, name string) (string, ocispec.Descriptor, error) {
			if config != "config" || name != "web:1" {
				return "", ocispec.Descriptor{}, errs.NotFoundf("No such image: %s", config)
			}
			return "index", ocispec.Descriptor{Digest: "m1"}, nil
		})
	}
	want := map[string][]string{"index": {old.ID}, "m1": {old.ID}, "nothing": {lost.ID}, "config": {today.ID}, "m2": {today.ID}}
	if d := cmp.Diff(want, open(t, root).UsersOfImages()); d != "" {
		t.Error(d)
	}
}

// TestConcurrentUpdatesSaveTheNewest checks that concurrent changes of a container write its record in order.
func TestConcurrentUpdatesSaveTheNewest(t *testing.T) {
	root := t.TempDir()
	e := keep(t, open(t, root), plain("a", "a"))
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 25 {
				if err := e.Update(func(rec *Record) { rec.Restarts++ }); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	again, err := open(t, root).Find("a")
	if err != nil || again.View().Restarts != 200 {
		t.Errorf("the record on disk has change %d, want 200: %v", again.View().Restarts, err)
	}
}

// TestUsers checks that the users of images and volumes are known as soon as the store is open.
func TestUsers(t *testing.T) {
	root := t.TempDir()
	s := open(t, root)
	volume := func(name string) []Mount {
		m := Mount{MountPoint: container.MountPoint{Type: mount.TypeVolume, Name: name}}
		return []Mount{m, m} // mounted twice
	}
	old, run, going := plain("a", "old"), plain("b", "run"), plain("c", "going")
	old.ImageID, run.ImageID, going.ImageID = "i1", "i1", "i2"
	old.Mounts, run.Mounts, going.Mounts = volume("v"), volume("v"), volume("v")
	old.Created, run.Created = time.Unix(3, 0), time.Unix(1, 0)
	run.State.Status, going.State.Status = container.StateRunning, container.StateRemoving
	for _, rec := range []Record{old, run, going} {
		keep(t, s, rec)
	}
	s = open(t, root)
	if id, running := s.UserOfImage("i1"); id != run.ID || !running {
		t.Errorf("an image that a running container has: %q, %t", id, running)
	}
	if id, running := s.UserOfImage("i2"); id != going.ID || running {
		t.Errorf("an image of a container that does not run: %q, %t", id, running)
	}
	if id, _ := s.UserOfImage("i3"); id != "" {
		t.Errorf("an unused image: %q", id)
	}
	if ids := s.UsersOfVolume("v"); !slices.Equal(ids, []string{old.ID, run.ID}) {
		t.Errorf("a volume's users: %q", ids) // a container that is being removed has released it
	}
	s.Drop(run.ID)
	if err := s.Erase(run.ID); err != nil {
		t.Fatal(err)
	}
	if ids := s.UsersOfVolume("v"); !slices.Equal(ids, []string{old.ID}) {
		t.Errorf("after one was removed: %q", ids)
	}
}

func TestFind(t *testing.T) {
	s := open(t, t.TempDir())
	a, b := plain("a", "web"), plain("b", "db")
	a2 := plain("a", "other")
	a2.ID = "aab" + a2.ID[3:]
	for _, rec := range []Record{a, b, a2} {
		keep(t, s, rec)
	}
	for ref, want := range map[string]string{"web": a.ID, "/web": a.ID, "bb": b.ID, a.ID: a.ID, "aab": a2.ID} {
		if e, err := s.Find(ref); err != nil || e.ID != want {
			t.Errorf("%s: %v", ref, err)
		}
	}
	for ref, want := range map[string]string{
		"aa": "Multiple IDs found with provided prefix: aa", "no": "No such container: no", "": "No container name or ID supplied",
	} {
		if _, err := s.Find(ref); err == nil || err.Error() != want {
			t.Errorf("%q: %v, want %s", ref, err, want)
		}
	}
	if err := s.Reserve("web", b.ID); !errdefs.IsConflict(err) {
		t.Errorf("a name that is taken: %v", err)
	}
	s.Free("web", b.ID) // b does not own the name
	s.Drop(a.ID)
	if err := s.Reserve("web", b.ID); err != nil {
		t.Errorf("reserving the name of a removed container: %v", err)
	}
}
