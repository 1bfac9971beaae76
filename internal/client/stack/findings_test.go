package stack

import (
	"cmp"
	"strings"
	"testing"

	"github.com/docker/cli/cli/streams"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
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
		s.Volumes = []skepapi.NodeVolume{{Name: "app_data", Kept: true, Database: "MySQL"}}
		plan := deploy.NewPlan(stackOf(t, strings.Replace(text, c.old, c.next, 1)), &s.State, true)
		plan.FindRisks(&s.State, []string{"app_web"}, nil)
		if len(plan.Risks) > 1 || cmp.Or(plan.Risks...).Code != c.want {
			t.Errorf("%s becomes %s: risks %v, want %q", c.old, c.next, plan.Risks, c.want)
		}
	}
}

// terminal is an output whose streams count as terminals.
type terminal struct{ *output }

func (c terminal) In() *streams.In {
	in := c.output.In()
	in.SetIsTerminal(true)
	return in
}

func (c terminal) Out() *streams.Out {
	out := c.output.Out()
	out.SetIsTerminal(true)
	return out
}

func TestATerminalAsksOnceAboutARisk(t *testing.T) {
	const text = `services: {web: {image: web, environment: {KEY: $SKEP_TEST_UNSET}}}`
	for answer, accepted := range map[string]bool{"y\n": true, " Yes\r\n": true, "n\n": false, "\n": false, "": false} {
		s := newSwarmed()
		s.deploy(t, "services: {web: {image: web}}", false)
		plan := deploy.NewPlan(stackOf(t, text), &s.State, false)
		plan.FindRisks(&s.State, nil, []string{"SKEP_TEST_UNSET"})
		docker, run := terminal{&output{in: answer}}, runFlags{}
		run.decideByHand(docker, false)
		err := run.review(t.Context(), plan)
		if err == nil { // a deploy reviews its plan before and after the builds
			err = run.review(t.Context(), plan)
		}
		shown := docker.text.String()
		if (err == nil) != accepted || (len(run.open(plan)) == 0) != accepted ||
			strings.Count(shown, "Continue? [y/N]") != 1 || !strings.Contains(shown, "SKEP_TEST_UNSET") {
			t.Errorf("answer %q: error %v, open risks %v, output %q", answer, err, run.open(plan), shown)
		}
	}
}
