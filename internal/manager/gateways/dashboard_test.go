package gateways

import (
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestUsersSignInAtTheGatewayOnlyIfTheDashboardIsPublic(t *testing.T) {
	for _, c := range []struct {
		settings string
		want     string
	}{
		{`"HTTPSPort":443`, "https://ui.test:2376"},
		{`"HTTPSPort":443,"DashboardPublic":true`, "https://ui.test"},
		{`"HTTPSPort":8443,"DashboardPublic":true`, "https://ui.test:8443"},
	} {
		s := newLoginSwarm(t)
		s.addLabelled(cluster.GatewayService, map[string]string{labels.Gateway: "true"},
			cluster.GatewayEnv+`={"HTTPPort":80,"Directory":"https://ca.test","Dashboard":"ui.test",`+c.settings+"}")
		if got := dashboardOrigin(s.View()); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
