package alert

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/telemetry/health"
)

func TestAManagerWithoutALeaderNamesThoseThatItCannotReach(t *testing.T) {
	p := NoLeader("b", time.Now(), []health.Condition{
		{Kind: health.NoLeader, About: "this node"}, {Kind: health.ManagerUnreachable, About: "a"},
	})
	if !strings.Contains(p.Reason, "no answer from a:") || strings.Contains(p.Advice, "force-new-cluster") {
		t.Errorf("%+v", p)
	}
}
