package conditions

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestASpreadGroupIsReported(t *testing.T) {
	s := volumetest.New(t, "a", "b")
	for _, name := range []string{"shop_api", "shop_web"} {
		s.AddService(name, 1, nil, labels.OneNode+"=true")
		s.Start(name, 1, "a", cluster.StateRunning)
	}
	if got := data(s.View(), s.View().Service("shop_api")); got != "" {
		t.Errorf("on one node: %q", got)
	}
	s.Start("shop_web", 1, "b", cluster.StateRunning)
	if got := data(s.View(), s.View().Service("shop_api")); !strings.Contains(got, "shop_api runs on node a and shop_web on node b") {
		t.Errorf("on two nodes: %q", got)
	}
}
