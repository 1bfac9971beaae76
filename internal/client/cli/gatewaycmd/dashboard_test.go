package gatewaycmd

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestOnlyAnAdminsChoiceMakesTheDashboardPublic(t *testing.T) {
	const name = "--dashboard-name ui.test"
	for _, c := range []struct {
		oldName             string
		oldPublic, oldNodes bool
		args, want          string
	}{
		{args: name, want: "public=true format=3"},
		{args: name + " --dashboard-public=false", want: "public=false format=0"},
		{args: name + " --https-middlewares office", want: "public=false"},
		{args: name + " --https-middlewares office --dashboard-public", want: "would not pass --https-middlewares"},
		{args: "--dashboard-public", want: "needs --dashboard-name"},
		{oldNodes: true, args: name, want: "public=false format=0"},
		{oldNodes: true, args: name + " --dashboard-public", want: "needs a newer skep on every node"},
		{oldName: "ui.test", want: "public=false"},
		{oldName: "ui.test", args: name, want: "public=false"},
		{oldName: "old.test", args: name, want: "public=false"},
		{oldName: "ui.test", args: "--dashboard-public", want: "public=true format=3"},
		{oldName: "old.test", oldPublic: true, oldNodes: true, args: name, want: "public=true"},
		{oldName: "ui.test", oldPublic: true, args: "--dashboard-name=", want: "public=false"},
		{oldName: "ui.test", oldPublic: true, args: "--no-acme", want: "public=false"},
	} {
		s := cluster.GatewaySettings{HTTPPort: 80, HTTPSPort: 443, DashboardPublic: c.oldPublic}
		s.Directory, s.Dashboard = "https://ca.test", c.oldName
		o := &enableOptions{before: skepapi.GatewayStatus{Settings: s, CanServeDashboard: !c.oldNodes}}
		cmd := o.command(nil, "update", "", "")
		if err := cmp.Or(cmd.ParseFlags(strings.Fields(c.args)), o.certificates.apply(&s.CertificateSettings, false, cmd.Flags())); err != nil {
			t.Fatal(err)
		}
		o.routing.apply(&s.Routing, cmd.Flags())
		err := cmp.Or(o.applyDashboard(&s, cmd.Flags()), s.Validate())
		if got := fmt.Sprint(cmp.Or(err, fmt.Errorf("public=%v format=%d", s.DashboardPublic, s.Format))); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
