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
		oldName    string
		oldPublic  bool
		args, want string
	}{
		{args: name, want: "public=true"},
		{args: name + " --dashboard-public=false", want: "public=false"},
		{args: name + " --https-middlewares office", want: "public=false"},
		{args: name + " --https-middlewares office --dashboard-public", want: "would not pass --https-middlewares"},
		{args: "--dashboard-public", want: "needs --dashboard-name"},
		{oldName: "ui.test", want: "public=false"},
		{oldName: "ui.test", args: name, want: "public=false"},
		{oldName: "old.test", args: name, want: "public=false"},
		{oldName: "ui.test", args: "--dashboard-public", want: "public=true"},
		{oldName: "old.test", oldPublic: true, args: name, want: "public=true"},
		{oldName: "ui.test", oldPublic: true, args: "--dashboard-name=", want: "public=false"},
		{oldName: "ui.test", oldPublic: true, args: "--no-acme", want: "public=false"},
	} {
		s := cluster.GatewaySettings{HTTPPort: 80, HTTPSPort: 443, DashboardPublic: c.oldPublic}
		s.Directory, s.Dashboard = "https://ca.test", c.oldName
		o := &enableOptions{before: skepapi.GatewayStatus{Settings: s}}
		cmd := o.command(nil, "update", "", "")
		if err := cmp.Or(cmd.ParseFlags(strings.Fields(c.args)), o.certificates.apply(&s.CertificateSettings, false, cmd.Flags())); err != nil {
			t.Fatal(err)
		}
		o.routing.apply(&s.Routing, cmd.Flags())
		o.applyDashboard(&s, cmd.Flags())
		err := s.Validate()
		if got := fmt.Sprint(cmp.Or(err, fmt.Errorf("public=%v", s.DashboardPublic))); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
