package volume

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
)

// replacement is a store with the volume "data", whose file has the text "old".
type replacement struct {
	*Store
	t *testing.T
}

func newReplacement(t *testing.T) replacement {
	r := replacement{newStore(t, t.TempDir(), func(string) []string { return nil }), t}
	r.add("data", "old")
	return r
}

func (r replacement) write(dir, text string) {
	r.t.Helper()
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "file"), []byte(text), 0o600)); err != nil {
		r.t.Fatal(err)
	}
}

func (r replacement) add(name, text string) {
	r.twice(func() error { _, err := r.Create(r.t.Context(), volume.CreateRequest{Name: name}); return err })
	r.write(r.data(name), text)
}

// twice repeats a step, as the leader does when an answer is lost.
func (r replacement) twice(step func() error) {
	r.t.Helper()
	if err := errors.Join(step(), step()); err != nil {
		r.t.Fatal(err)
	}
}

// want compares the texts of all volumes after a restart. One that cannot be mounted has the text "sealed".
func (r replacement) want(want map[string]string) {
	r.t.Helper()
	s, got := newStore(r.t, r.root, nil), map[string]string{}
	for _, name := range names(r.t, s, nil) {
		got[name] = "sealed"
		if dir, err := s.Mount(r.t.Context(), name, "reader"); err == nil {
			text, _ := os.ReadFile(filepath.Join(dir, "file"))
			got[name] = string(text)
			r.twice(func() error { return s.Unmount(r.t.Context(), name, "reader") })
		}
	}
	if d := cmp.Diff(want, got); d != "" {
		r.t.Errorf("volumes, want - got +:\n%s", d)
	}
}

func TestOnlyTheTransferThatHasSealedAVolumeUnsealsOrDropsIt(t *testing.T) {
	r, ctx := newReplacement(t), t.Context()
	if _, err := r.Mount(ctx, "data", "writer"); err != nil || r.Seal(ctx, "data", "x", "") == nil {
		t.Fatalf("a volume in use must not be sealed (mount: %v)", err)
	}
	r.twice(func() error { return r.Unmount(ctx, "data", "writer") })
	r.twice(func() error { return r.Seal(ctx, "data", "x", "") })
	r.twice(func() error { return errors.Join(r.Drop(ctx, "data", "other"), r.Unseal(ctx, "data", "other")) })
	r.twice(func() error { return errors.Join(r.Seal(ctx, "data", "back", ""), r.Unseal(ctx, "data", "back")) }) // a move back fails
	r.want(map[string]string{"data": "sealed"})
	r.twice(func() error { return errors.Join(r.Unseal(ctx, "data", "x"), r.Drop(ctx, "data", "x")) })
	r.want(map[string]string{"data": "old"})
	r.twice(func() error { return errors.Join(r.Seal(ctx, "data", "x", ""), r.Drop(ctx, "data", "x")) })
	r.want(map[string]string{})
}

func TestInstallOverwritesNothing(t *testing.T) {
	r, ctx := newReplacement(t), t.Context()
	r.add("data.taken", "other")
	r.write(r.Incoming("data", "x"), "new")
	if r.Install(ctx, "data", "x", ".aside") == nil {
		t.Error("data that is not on disk yet is installed")
	}
	r.twice(func() error { return r.Prepare(cluster.TransferVolume{Name: "data"}, "x") })
	if r.Install(ctx, "data", "x", ".taken") == nil {
		t.Error("the old volume is set aside under the name of another")
	}
	r.want(map[string]string{"data": "old", "data.taken": "other"})
	r.twice(func() error { return r.Seal(ctx, "data", "x", "") })
	r.twice(func() error { return r.Install(ctx, "data", "x", ".aside") })
	r.twice(func() error {
		return errors.Join(r.Drop(ctx, "data", "x"), r.SetAside(ctx, "data", "earlier", ".late"))
	})
	r.want(map[string]string{"data": "new", "data.aside": "old", "data.taken": "other"})
	r.twice(func() error { return r.SetAside(ctx, "data", "x", ".late") })
	r.want(map[string]string{"data.late": "new", "data.aside": "old", "data.taken": "other"})
}
