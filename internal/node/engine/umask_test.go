//go:build root

package engine

import (
	"testing"

	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"
)

// TestMountsAreReachableWhateverUmaskAShimInherits uses a container like the gateway's: it has no capabilities, and its
// image lacks the directory above a mount.
func TestMountsAreReachableWhateverUmaskAShimInherits(t *testing.T) {
	r := newRig(t)
	for range r.cfg.ContainersPerShim { // fills the first shim
		r.run([]string{"sleep", "1000"}, nil)
	}
	before := unix.Umask(0o177)
	err := r.deps.shims.Warm(t.Context())
	unix.Umask(before)
	r.must(err)
	id := r.run([]string{"ls", "/missing/dir"}, func(req *CreateRequest) {
		withMounts(mount.Mount{Type: mount.TypeBind, Source: t.TempDir(), Target: "/missing/dir"})(req)
		req.Request.HostConfig.CapDrop = []string{"ALL"}
	})
	if code := r.end(id); code != 0 {
		t.Errorf("exit code %d: %s", code, r.logs(id))
	}
}
