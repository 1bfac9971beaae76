package stack

import (
	"cmp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/cluster"
)

func TestWhichChangesAreRisks(t *testing.T) {
	const text = `volumes: {data: {}, other: {}}
services:
  web: {image: web, deploy: {labels: {skep.http.host: shop.test, skep.http.login: staff, x: y}}}
  db: {image: db, volumes: ["data:/data"], deploy: {labels: {skep.backup: "@daily"}}}`
	for _, c := range []struct {
		old, next string
		want      cluster.RiskCode
	}{
		{"image: db", "image: 'db:2'", ""},
		{"  db:", "  postgres:", ""},
		{"  web:", "  front:", ""},
		{"shop.test", "'shop.test,www.shop.test'", ""},
		{`"data:/data"`, `"data:/data", "other:/other"`, ""},
		{"data:/data", "other:/data", cluster.DataSwapped},
		{"data:/data", "data:/var/data", cluster.DataSwapped},
		{"  db:", "# db:", cluster.DataUnmounted},
		{"shop.test", "store.test", cluster.HostNameRemoved},
		{"skep.http.login: staff,", "", cluster.LoginRemoved},
		{"skep.backup", "x", cluster.BackupsRemoved},
	} {
		s := newSwarmed()
		s.deploy(t, text, false)
		s.Volumes = []cluster.NodeVolume{{Name: "app_data", Kept: true, Database: "MySQL"}}
		plan := deploy.NewPlan(stackOf(t, strings.Replace(text, c.old, c.next, 1)), &s.State, true)
		plan.FindRisks(&s.State, []string{"app_web"}, nil)
		if len(plan.Risks) > 1 || cmp.Or(plan.Risks...).Code != c.want {
			t.Errorf("%s becomes %s: risks %v, want %q", c.old, c.next, plan.Risks, c.want)
		}
	}
}
