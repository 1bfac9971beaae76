package volume

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/node/plugin/plugintest"
)

// pluginFixture is a Store with a directory for plugin sockets.
type pluginFixture struct {
	*Store
	t     *testing.T
	root  string
	socks string
	held  map[string][]string // containers that refer to each volume
}

func newPluginFixture(t *testing.T) *pluginFixture {
	h := &pluginFixture{t: t, root: t.TempDir(), socks: t.TempDir(), held: map[string][]string{}}
	h.restart()
	return h
}

// restart simulates a restart of the daemon.
func (h *pluginFixture) restart() {
	h.t.Helper()
	var err error
	h.Store, err = New(Config{Root: h.root, Plugins: pluginclient.New(pluginclient.Dirs{Sockets: h.socks}), Holders: func(name string) []string { return h.held[name] }})
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *pluginFixture) create(name, driver string, opts map[string]string) volume.Volume {
	h.t.Helper()
	v, err := h.Create(h.t.Context(), volume.CreateRequest{Name: name, Driver: driver, DriverOpts: opts, Labels: map[string]string{"a": "b"}})
	if err != nil {
		h.t.Fatal(err)
	}
	return v
}

func (h *pluginFixture) mount(name, holder string) string {
	h.t.Helper()
	path, err := h.Mount(h.t.Context(), name, holder)
	if err != nil {
		h.t.Fatal(err)
	}
	return path
}

func (h *pluginFixture) unmount(name, holder string) {
	h.t.Helper()
	if err := h.Unmount(h.t.Context(), name, holder); err != nil {
		h.t.Fatal(err)
	}
}

// TestPluginVolumeLifecycle creates, mounts, unmounts and removes a plugin's volume.
func TestPluginVolumeLifecycle(t *testing.T) {
	h := newPluginFixture(t)
	p := plugintest.New(t, h.socks, "comb")
	opts := map[string]string{"size": "1g"}
	for _, name := range []string{"data", "host/path"} {
		v := h.create(name, "comb", opts)
		if v.Driver != "comb" || v.Scope != "global" || v.Mountpoint != "" || v.Options["size"] != "1g" || v.Labels["a"] != "b" || v.CreatedAt == "" {
			t.Errorf("%+v", v)
		}
		if diff := cmp.Diff(opts, p.Options(name)); diff != "" {
			t.Error(diff)
		}
		path := h.mount(name, "c1")
		if err := os.WriteFile(filepath.Join(path, "f"), nil, 0o600); err != nil {
			t.Error(err)
		}
		if in, err := h.Inspect(t.Context(), name); err != nil || in.Mountpoint != path || in.Status["mounts"] != 1. {
			t.Errorf("%+v %v", in, err)
		}
		if err := h.Remove(t.Context(), name, true); !errdefs.IsConflict(err) || err.Error() != "remove "+name+": volume is in use - [c1]" {
			t.Errorf("removal in use: %v", err)
		}
		h.unmount(name, "c1")
		if got := p.Mounted(name); len(got) > 0 {
			t.Errorf("mounted for %v", got)
		}
		if err := h.Remove(t.Context(), name, false); err != nil || p.Options(name) != nil {
			t.Errorf("%v", err)
		}
	}
	if left, err := os.ReadDir(h.root); err != nil || len(left) > 0 {
		t.Errorf("left: %v %v", left, err)
	}
}

// TestMountsAreBalanced checks that a plugin receives one Unmount for each Mount, however often and whenever
// the daemon restarts.
func TestMountsAreBalanced(t *testing.T) {
	h := newPluginFixture(t)
	p := plugintest.New(t, h.socks, "comb")
	h.create("data", "comb", nil)
	path := h.mount("data", "c1")
	h.mount("data", "c1") // at a second path in the container
	h.mount("data", "c2")
	h.mount("data", "c1/copy") // a copy that the restart interrupts
	want := []string{"c1", "c2", "c1/copy"}
	for range 3 {
		h.restart()
		if err := h.Adopt(t.Context(), map[string][]string{"data": {"c1"}}); err != nil {
			t.Fatal(err)
		}
		if again := h.mount("data", "c1"); again != path {
			t.Errorf("second mount at %s, want %s", again, path)
		}
		if diff := cmp.Diff(want, p.Mounted("data")); diff != "" {
			t.Error(diff)
		}
	}
	h.mount("data", "c2") // it exited meanwhile and is started again
	if diff := cmp.Diff([]string{"c1", "c1/copy", "c2"}, p.Mounted("data")); diff != "" {
		t.Error(diff)
	}
	h.unmount("data", "c2")
	if diff := cmp.Diff([]string{"c1"}, p.Mounted("data")); diff != "" {
		t.Error(diff)
	}
	p.Stop()
	h.unmount("data", "c1") // the plugin is down
	p.Start(t)
	if err := h.Remove(t.Context(), "data", false); err != nil || len(p.Mounted("data")) > 0 {
		t.Errorf("%v %v", err, p.Mounted("data"))
	}
}

// TestVolumeNameHasOneDriver also checks that a volume is found if only a plugin knows it.
func TestVolumeNameHasOneDriver(t *testing.T) {
	h := newPluginFixture(t)
	p, q := plugintest.New(t, h.socks, "comb"), plugintest.New(t, h.socks, "wax")
	h.create("data", "", nil)
	h.create("theirs", "comb", nil)
	p.Make("shared")
	q.Make("shared")
	q.Make("data") // does not replace the existing volume
	_, err := h.Create(t.Context(), volume.CreateRequest{Name: "data", Driver: "comb"})
	if !errdefs.IsConflict(err) || err.Error() != "create data: driver 'local' already has volume 'data': volume name must be unique" {
		t.Errorf("%v", err)
	}
	if v := h.create("shared", "", nil); v.Driver != "comb" {
		t.Errorf("%+v", v)
	}
	if _, err := h.Create(t.Context(), volume.CreateRequest{Name: "x/y"}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("%v", err)
	}
	q.Make("far")
	list, err := h.List(t.Context(), nil)
	var got []string
	for _, v := range list.Volumes {
		got = append(got, v.Name+" "+v.Driver)
	}
	if diff := cmp.Diff([]string{"data local", "far wax", "shared comb", "theirs comb"}, got); diff != "" || err != nil || list.Warnings != nil {
		t.Errorf("%v %v %s", err, list.Warnings, diff)
	}
	if diff := cmp.Diff([]string{"far"}, names(t, h.Store, map[string]map[string]bool{"driver": {"wax": true}})); diff != "" {
		t.Error(diff)
	}
	if err := h.Remove(t.Context(), "far", false); err != nil || q.Options("far") != nil {
		t.Errorf("%v", err)
	}
	if r, err := h.Prune(t.Context(), map[string]map[string]bool{"all": {"true": true}}, nil); err != nil || cmp.Diff([]string{"data"}, r.VolumesDeleted) != "" {
		t.Errorf("prune must remove only volumes on this host's disk: %+v %v", r, err)
	}
}

// TestVolumeLostByPlugin checks that such a volume is not found, and can be created again once no container
// refers to it.
func TestVolumeLostByPlugin(t *testing.T) {
	h := newPluginFixture(t)
	p := plugintest.New(t, h.socks, "comb")
	for _, name := range []string{"data", "more"} {
		h.create(name, "comb", nil)
		p.Lose(name)
	}
	if got := names(t, h.Store, nil); got != nil {
		t.Errorf("%v", got)
	}
	if _, err := h.Inspect(t.Context(), "data"); !errdefs.IsNotFound(err) {
		t.Errorf("%v", err)
	}
	h.held["data"] = []string{"c1"}
	if _, err := h.Create(t.Context(), volume.CreateRequest{Name: "data"}); !errdefs.IsConflict(err) {
		t.Errorf("%v", err)
	}
	delete(h.held, "data")
	if v := h.create("data", "", nil); v.Driver != "local" {
		t.Errorf("%+v", v)
	}
	if err := h.Remove(t.Context(), "more", false); err != nil {
		t.Error(err)
	}
}

// TestRemoveWhileThePluginFails checks that an error of Get is not taken for a missing volume.
func TestRemoveWhileThePluginFails(t *testing.T) {
	h := newPluginFixture(t)
	p := plugintest.New(t, h.socks, "comb")
	fail := func(methods ...string) {
		p.Answer(func(method string) (string, bool) {
			return `{"Err": "storage is offline"}`, slices.Contains(methods, strings.TrimPrefix(method, "VolumeDriver."))
		})
	}
	for _, name := range []string{"data", "more"} {
		h.create(name, "comb", map[string]string{"size": "1g"})
	}
	for _, methods := range [][]string{{"Get", "Remove"}, {"Get", "List", "Remove"}} {
		fail(methods...)
		if err := h.Remove(t.Context(), "data", false); err == nil || !strings.Contains(err.Error(), "storage is offline") {
			t.Errorf("%v fail: %v", methods, err)
		}
	}
	if err := h.Remove(t.Context(), "more", true); err != nil {
		t.Errorf("with force: %v", err)
	}
	fail("Get")
	if err := h.Remove(t.Context(), "data", false); err != nil || p.Options("data") != nil {
		t.Errorf("only Get fails: %v, and the plugin has the options %v", err, p.Options("data"))
	}
	if left, err := os.ReadDir(h.root); err != nil || len(left) > 0 {
		t.Errorf("records left: %v %v", left, err)
	}
}

// TestCreateWhileThePluginFails checks that no local volume replaces one that a plugin cannot describe.
func TestCreateWhileThePluginFails(t *testing.T) {
	h := newPluginFixture(t)
	p := plugintest.New(t, h.socks, "comb")
	h.create("data", "comb", nil)
	p.Answer(func(string) (string, bool) { return `{"Err": "storage is offline"}`, true })
	if v, err := h.Create(t.Context(), volume.CreateRequest{Name: "data"}); err == nil || !strings.Contains(err.Error(), "storage is offline") {
		t.Errorf("Create = a volume of the driver %q, %v; want the plugin's error", v.Driver, err)
	}
	p.Answer(nil)
	if v := h.create("data", "", nil); v.Driver != "comb" {
		t.Errorf("driver after the failure = %q, want comb", v.Driver)
	}
}

// TestVolumesOfMissingPlugin checks that they are listed with a warning and can be removed by force, and that
// nothing else waits for the plugin.
func TestVolumesOfMissingPlugin(t *testing.T) {
	h := newPluginFixture(t)
	p := plugintest.New(t, h.socks, "comb")
	h.create("data", "comb", nil)
	p.Stop()
	h.restart()
	list, err := h.List(t.Context(), nil)
	if err != nil || len(list.Volumes) != 1 || len(list.Warnings) != 1 || list.Warnings[0] != `list comb: plugin "comb" not found` {
		t.Errorf("%+v %v", list, err)
	}
	_, err = h.Inspect(t.Context(), "data")
	if err == nil || !strings.HasPrefix(err.Error(), `get data: error while checking if volume "data" exists in driver "comb": error looking up volume plugin comb: plugin "comb" not found`) {
		t.Errorf("%v", err)
	}
	if err := h.Remove(t.Context(), "data", false); err == nil {
		t.Error("the volume was removed without its plugin")
	}
	if err := h.Remove(t.Context(), "data", true); err != nil {
		t.Error(err)
	}
	if got := names(t, h.Store, nil); got != nil {
		t.Errorf("still there: %v", got)
	}
}

// TestPluginHangs checks that a hanging call does not block other volumes, even those of the same plugin.
func TestPluginHangs(t *testing.T) {
	h := newPluginFixture(t)
	p := plugintest.New(t, h.socks, "comb")
	h.create("slow", "comb", nil)
	h.create("other", "comb", nil)
	asked, hold := make(chan struct{}), make(chan struct{})
	p.Answer(func(method string) (string, bool) {
		if method == "VolumeDriver.Mount" {
			p.Answer(nil) // later calls get a response
			close(asked)
			<-hold
		}
		return "", false
	})
	done := make(chan error)
	go func() { _, err := h.Mount(t.Context(), "slow", "c1"); done <- err }()
	<-asked
	h.mount("other", "c2")
	h.mount(h.create("here", "", nil).Name, "c3")
	if got := names(t, h.Store, nil); len(got) != 3 {
		t.Errorf("%v", got)
	}
	close(hold)
	if err := <-done; err != nil {
		t.Error(err)
	}

	// A plugin whose List times out causes a warning, and is not waited for again.
	lists, hold := make(chan struct{}, 10), make(chan struct{})
	defer close(hold)
	p.Answer(func(method string) (string, bool) {
		if method == "VolumeDriver.List" {
			lists <- struct{}{}
			<-hold
		}
		return "", false
	})
	for range 2 {
		list, err := h.List(t.Context(), nil)
		if err != nil || len(list.Volumes) != 3 || len(list.Warnings) != 1 || !strings.HasPrefix(list.Warnings[0], "list comb: VolumeDriver.List: no answer within") {
			t.Errorf("%+v %v", list, err)
		}
	}
	if len(lists) != 1 {
		t.Errorf("the plugin was called %d times, want 1", len(lists))
	}
}

// TestInvalidPluginResponses checks that invalid mount points and volume names are rejected.
func TestInvalidPluginResponses(t *testing.T) {
	h := newPluginFixture(t)
	p := plugintest.New(t, h.socks, "comb")
	h.create("data", "comb", nil)
	for _, path := range []string{"", "/", "etc", "/x\\u0000"} {
		p.Answer(func(method string) (string, bool) {
			return `{"Mountpoint": "` + path + `"}`, method == "VolumeDriver.Mount"
		})
		if _, err := h.Mount(t.Context(), "data", "c1"); err == nil || !strings.Contains(err.Error(), "returned no valid mount point") {
			t.Errorf("%q: %v", path, err)
		}
	}
	p.Answer(nil)
	p.Calls()
	h.unmount("data", "c1")
	if calls := p.Calls(); calls != nil {
		t.Errorf("plugin calls = %v, want no unmount of a volume that was never mounted", calls)
	}
	p.Answer(func(method string) (string, bool) {
		return `{"Volumes": [null, {"Name": ""}, {"Name": "a\nb"}, {"Name": "` + strings.Repeat("x", 300) + `"}, {"Name": "ok", "CreatedAt": "yesterday"}]}`, method == "VolumeDriver.List"
	})
	if diff := cmp.Diff([]string{"ok"}, names(t, h.Store, nil)); diff != "" {
		t.Error(diff)
	}
	p.Answer(func(method string) (string, bool) {
		return `{"Err": "no room"}`, method == "VolumeDriver.Create"
	})
	_, err := h.Create(t.Context(), volume.CreateRequest{Name: "more", Driver: "comb"})
	if refused := pluginclient.Refused(""); !errors.As(err, &refused) || err.Error() != "create more: no room" {
		t.Errorf("%v", err)
	}
}
