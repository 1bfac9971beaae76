package forge

import (
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestACommitWhoseSiteIsDownIsNoSuccess(t *testing.T) {
	for down, want := range map[bool]State{false: Served, true: Failed} {
		if got := StateOf(&cluster.Revision{Phase: cluster.Served, SiteDown: down}); got != want {
			t.Errorf("with SiteDown %t: got %q, want %q", down, got, want)
		}
	}
}
