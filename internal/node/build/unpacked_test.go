//go:build root

package build

import (
	"context"
	"testing"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/namespaces"
)

// TestNothingIsUnpackedTwice checks that builds and containers share the unpacked layers of base images and
// of results, and that the cache and the images can be removed in either order.
func TestNothingIsUnpackedTwice(t *testing.T) {
	r := newRig(t)
	ctx := namespaces.WithNamespace(t.Context(), r.cfg.Namespace)
	large := func() (n int) {
		t.Helper()
		sn := r.cfg.Client.SnapshotService(r.cfg.Snapshotter)
		err := sn.Walk(ctx, func(ctx context.Context, info snapshots.Info) error {
			use, err := sn.Usage(ctx, info.Name)
			if use.Size > 1<<19 {
				n++
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	if _, err := r.images.Resolve(ctx, "busybox"); err != nil { // unpacks it
		t.Fatal(err)
	}
	build := func(tag, file string) {
		t.Helper()
		if out, err := r.classic(Request{Tags: []string{tag}, Body: pack(t, map[string]string{"Dockerfile": file})}); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	build("one", "FROM busybox\nRUN cat /bin/busybox >/copy\nRUN true")
	if n := large(); n != 2 {
		t.Errorf("%d snapshots hold the program and its copy", n)
	}
	steps, err := r.images.History(ctx, "one", nil)
	if err != nil || len(steps) < 2 || steps[0].Size > 1<<19 || steps[1].Size < 1<<19 {
		t.Errorf("history: %+v, %v", steps, err)
	}

	r.awaitRelease()
	if _, err := r.Prune(ctx, PruneOptions{All: true}); err != nil {
		t.Fatal(err)
	}
	build("two", "FROM one\nRUN cat /copy >/another && busybox rm /copy")
	if n := large(); n != 3 {
		t.Errorf("after the cache went %d snapshots hold the program and its copies", n)
	}
	if _, err := r.images.Remove(ctx, "one", true, true); err != nil {
		t.Fatal(err)
	}
	build("three", "FROM two\nRUN test ! -e /copy && cat /another >/dev/null")
}
