package volume

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/volume"
)

func newStore(t *testing.T, root string, holders func(string) []string) *Store {
	t.Helper()
	s, err := New(Config{Root: root, Holders: holders})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func names(t *testing.T, s *Store, filters map[string]map[string]bool) (all []string) {
	t.Helper()
	l, err := s.List(t.Context(), filters)
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range l.Volumes {
		all = append(all, v.Name)
	}
	return all
}

func TestVolumeLifecycle(t *testing.T) {
	root := t.TempDir()
	var held []string
	s := newStore(t, root, func(string) []string { return held })
	v, err := s.Create(t.Context(), volume.CreateRequest{Name: "data", Labels: map[string]string{"a": "b"}})
	if err != nil {
		t.Fatal(err)
	}
	if v.Driver != "local" || v.Scope != "local" || v.Mountpoint != filepath.Join(root, "data", "_data") || v.CreatedAt == "" {
		t.Errorf("%+v", v)
	}
	if err := os.WriteFile(filepath.Join(v.Mountpoint, "file"), []byte("kept"), 0o600); err != nil {
		t.Fatal(err)
	}
	s = newStore(t, root, func(string) []string { return held }) // the daemon restarts
	again, err := s.Create(t.Context(), volume.CreateRequest{Name: "data", Labels: map[string]string{"other": ""}})
	if err != nil || cmp.Diff(v, again) != "" {
		t.Errorf("created again: %+v %v", again, err)
	}
	if _, err := s.Create(t.Context(), volume.CreateRequest{Name: "data", DriverOpts: map[string]string{"type": "tmpfs", "device": "tmpfs"}}); !errdefs.IsConflict(err) ||
		err.Error() != "create data: the volume exists with the options none, not with device=tmpfs,type=tmpfs" {
		t.Errorf("asked for with other options: %v", err)
	}
	held = []string{"c2", "c1"}
	if _, err := s.Mount(t.Context(), "data", "c1"); err != nil {
		t.Fatal(err)
	}
	if err := s.Remove(t.Context(), "data", true); !errdefs.IsConflict(err) || err.Error() != "remove data: volume is in use - [c1, c2]" {
		t.Errorf("removal in use: %v", err)
	}
	held = nil
	if err := s.Remove(t.Context(), "data", false); !errdefs.IsConflict(err) {
		t.Errorf("removal while mounted: %v", err)
	}
	if err := s.Unmount(t.Context(), "data", "c1"); err != nil {
		t.Fatal(err)
	}
	if err := s.Remove(t.Context(), "data", false); err != nil {
		t.Fatal(err)
	}
	if err := s.Remove(t.Context(), "data", false); !errdefs.IsNotFound(err) || err.Error() != "get data: no such volume" {
		t.Errorf("removed twice: %v", err)
	}
	if err := s.Remove(t.Context(), "data", true); err != nil {
		t.Errorf("forced removal of an unknown volume: %v", err)
	}
	left, err := os.ReadDir(root)
	if err != nil || len(left) != 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}

func TestErrorsMatchDocker(t *testing.T) {
	s := newStore(t, t.TempDir(), nil)
	for _, c := range []struct {
		req  volume.CreateRequest
		want string
	}{
		{volume.CreateRequest{Name: "a/b"}, `create a/b: "a/b" includes invalid characters for a local volume name, only "[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. If you intended to pass a host directory, use absolute path`},
		{volume.CreateRequest{Name: ".."}, `includes invalid characters`},
		{volume.CreateRequest{Name: "x"}, `create x: volume name is too short, names should be at least two alphanumeric characters`},
		{volume.CreateRequest{Name: "vv", Driver: "nope"}, `create vv: error looking up volume plugin nope: plugin "nope" not found`},
		{volume.CreateRequest{Name: "vv", DriverOpts: map[string]string{"colour": "red"}}, `create vv: invalid option: "colour"`},
		{volume.CreateRequest{Name: "vv", DriverOpts: map[string]string{"type": "tmpfs"}}, `create vv: missing required option: "device"`},
		{volume.CreateRequest{Name: "vv", DriverOpts: map[string]string{"size": "1g"}}, `create vv: quota size requested but no quota support`},
	} {
		_, err := s.Create(t.Context(), c.req)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v, want %s", c.req, err, c.want)
		}
	}
	if _, err := s.Inspect(t.Context(), "../etc"); !errdefs.IsNotFound(err) || err.Error() != "get ../etc: no such volume" {
		t.Errorf("outside: %v", err)
	}
	if got := names(t, s, nil); len(got) != 0 {
		t.Errorf("errors left volumes: %v", got)
	}
}

// An existing volume is still returned if it has a label that new volumes may not have.
func TestMisspeltLabelsAreRefusedOnNewVolumes(t *testing.T) {
	s := newStore(t, t.TempDir(), nil)
	req := volume.CreateRequest{Name: "vol", Labels: map[string]string{"skep.fence": "1m"}}
	if _, err := s.Create(t.Context(), req); err == nil || !strings.Contains(err.Error(), "not of a volume") {
		t.Errorf("creating a new volume: got %v, want the label refused", err)
	}
	if _, err := s.Hold(t.Context(), req, ""); err != nil { // skips the check
		t.Fatal(err)
	}
	if _, err := s.Create(t.Context(), req); err != nil {
		t.Errorf("creating an existing volume: %v, want success", err)
	}
}

func TestFiltersAndPrune(t *testing.T) {
	used := map[string][]string{"web-data": {"c"}}
	s := newStore(t, t.TempDir(), func(n string) []string { return used[n] })
	create := func(name string, labels map[string]string) string {
		v, err := s.Create(t.Context(), volume.CreateRequest{Name: name, Labels: labels})
		if err != nil {
			t.Fatal(err)
		}
		return v.Name
	}
	create("web-data", map[string]string{"tier": "front"})
	create("db-data", map[string]string{"tier": "back", "keep": ""})
	anon := create("", nil)
	if len(anon) != 64 {
		t.Errorf("anonymous name %q", anon)
	}
	for _, c := range []struct {
		key, value string
		want       []string
	}{
		{"name", "data", []string{"db-data", "web-data"}}, {"name", "^web", []string{"web-data"}},
		{"label", "tier=back", []string{"db-data"}}, {"label", "tier", []string{"db-data", "web-data"}},
		{"label", Anonymous, []string{anon}}, {"dangling", "false", []string{"web-data"}}, {"driver", "nfs", nil},
	} {
		if diff := cmp.Diff(c.want, names(t, s, map[string]map[string]bool{c.key: {c.value: true}})); diff != "" {
			t.Errorf("%s=%s: %s", c.key, c.value, diff)
		}
	}
	if _, err := s.List(t.Context(), map[string]map[string]bool{"colour": {"x": true}}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("unknown filter: %v", err)
	}
	report, err := s.Prune(t.Context(), nil, nil)
	if err != nil || cmp.Diff([]string{anon}, report.VolumesDeleted) != "" {
		t.Errorf("prune: %+v %v", report, err)
	}
	report, err = s.Prune(t.Context(), map[string]map[string]bool{"all": {"true": true}, "label!": {"keep": true}}, nil)
	if err != nil || len(report.VolumesDeleted) != 0 {
		t.Errorf("prune all but kept: %+v %v", report, err)
	}
	report, err = s.Prune(t.Context(), map[string]map[string]bool{"all": {"true": true}}, nil)
	if err != nil || cmp.Diff([]string{"db-data"}, report.VolumesDeleted) != "" {
		t.Errorf("prune all: %+v %v", report, err)
	}
}

func TestCreateRace(t *testing.T) {
	s := newStore(t, t.TempDir(), nil)
	var wg sync.WaitGroup
	for range 20 {
		wg.Go(func() {
			if _, err := s.Create(t.Context(), volume.CreateRequest{Name: "same"}); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if got := names(t, s, nil); len(got) != 1 {
		t.Errorf("%v", got)
	}
}

// TestUsage checks that a file with two hard links counts once, and that directories do not count.
func TestUsage(t *testing.T) {
	s := newStore(t, t.TempDir(), func(name string) []string { return map[string][]string{"held": {"c1"}}[name] })
	for _, name := range []string{"held", "free"} {
		v, err := s.Create(t.Context(), volume.CreateRequest{Name: name})
		if err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(v.Mountpoint, "a")
		if err := errors.Join(os.WriteFile(file, make([]byte, 1000), 0o600), os.Link(file, file+"2")); err != nil {
			t.Fatal(err)
		}
	}
	u, err := s.Usage(t.Context())
	if err != nil || u.TotalSize != 2000 || u.Reclaimable != 1000 || u.ActiveCount != 1 || u.TotalCount != 2 {
		t.Errorf("%+v %v", u, err)
	}
}

func TestConflictingOptionsHidePasswords(t *testing.T) {
	s := newStore(t, t.TempDir(), nil)
	create := func(o string) error {
		_, err := s.Create(t.Context(), volume.CreateRequest{Name: "share", DriverOpts: map[string]string{"type": "cifs", "device": "//h/s", "o": o}})
		return err
	}
	if err := create("password=first,user=a"); err != nil {
		t.Fatal(err)
	}
	const want = "create share: the volume exists with the options device=//h/s,o=password=********,user=a,type=cifs, " +
		"not with device=//h/s,o=user=b%********,pass=********,password2=********,type=cifs"
	if err := create("user=b%1,pass=sec,,ond,password2=third"); err == nil || err.Error() != want {
		t.Errorf("%v, want %s", err, want)
	}
}
