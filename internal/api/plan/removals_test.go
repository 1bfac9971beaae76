package plan_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
)

// fileOf returns the content of a Compose file with a name, which is "-" for the standard input.
func fileOf(t *testing.T, name, text string, profiles ...string) revision.Content {
	t.Helper()
	if name != "-" {
		name = filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return contentOf(t, compose.Source{Files: []string{name}, Stdin: strings.NewReader(text), Profiles: profiles})
}

func TestADeployRemovesWhatTheSameFilesHaveMade(t *testing.T) {
	const web, both = "services: {web: {image: web}}", "services: {web: {image: web}, worker: {image: worker}}"
	const profiled = "services: {web: {image: web}, worker: {image: worker, profiles: [extra]}}"
	const worker = "services: {worker: {image: 'worker:2'}}"
	const main, other = "compose.yaml", "other.yaml"
	type file struct{ name, text string }

	for name, c := range map[string]struct {
		earlier        []file // deployed with the profile extra
		next           file
		prune, removes bool
	}{
		"the same file":              {earlier: []file{{main, both}}, next: file{main, web}, removes: true},
		"its profile is not enabled": {earlier: []file{{main, profiled}}, next: file{main, profiled}},
		"it had a profile":           {earlier: []file{{main, profiled}}, next: file{main, web}, removes: true},
		"another file":               {earlier: []file{{other, both}}, next: file{main, web}},
		"another file, with prune":   {earlier: []file{{other, both}}, next: file{main, web}, prune: true, removes: true},
		"the standard input":         {earlier: []file{{"-", both}}, next: file{"-", web}},
		"a project with that name":   {earlier: []file{{main, worker}}, next: file{main, web}},
		"another file has taken it":  {earlier: []file{{main, both}, {other, worker}}, next: file{main, web}},
		"another file came between":  {earlier: []file{{main, both}, {other, "services: {x: {image: x}}"}}, next: file{main, web}, removes: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New()
			for _, f := range c.earlier {
				s.Apply(t, s.PlanContent(fileOf(t, f.name, f.text, "extra"), false))
			}
			others := len(s.Services) - 1

			p := s.PlanContent(fileOf(t, c.next.name, c.next.text), c.prune)
			s.Apply(t, p)
			if (s.Service("app_worker") == nil) != c.removes || len(s.Services) < others {
				t.Errorf("worker should be removed: %t, and no other service:\n%s", c.removes, told(p))
			}
		})
	}
}

func TestAServiceThatNoDeployHasMadeStays(t *testing.T) {
	s := plantest.New()
	s.Apply(t, s.PlanContent(fileOf(t, "compose.yaml", "services: {web: {image: web}}"), false))
	s.Services = append(s.Services, swarm.Service{ID: "id", Spec: stackOf(t, "services: {tool: {image: tool}}").Services[0].Spec})

	if p := s.PlanContent(fileOf(t, "compose.yaml", "services: {web: {image: web}}"), false); p.Changes() {
		t.Errorf("the plan is:\n%s", told(p))
	}
}

func TestARemovalWaitsForTheCheckUnlessItMakesRoom(t *testing.T) {
	const file = "{services: {web: {image: web}, %s: {%s}}, volumes: {data: {}}}"
	const site = "deploy: {labels: [skep.http.host=a.test]}"

	for name, c := range map[string]struct {
		old, next string
		early     bool
	}{
		"nothing in common":  {"image: a, ports: ['80:80']", "image: b, ports: ['81:80']", false},
		"a port":             {"image: a, ports: ['80:80']", "image: b, ports: ['80:81']", true},
		"a host name":        {"image: a, " + site, "image: a, " + site, false},
		"a volume":           {"image: a, volumes: [data:/d]", "image: b, volumes: [data:/d]", true},
		"a volume, for read": {"image: a, volumes: [data:/d]", "image: b, volumes: [data:/d:ro]", false},
		"it is renamed":      {"image: 'a:1'", "image: 'a:2'", true},
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New()
			deploy(t, s, fmt.Sprintf(file, "old", c.old), false)
			p := s.Plan(stackOf(t, fmt.Sprintf(file, "next", c.next)), true)

			first, late := "create next", "remove old"
			if c.early {
				first, late = "remove old, create next", ""
			}
			steps := p.Pending(false)
			if brief(steps) != first || brief(p.Pending(true)) != late {
				t.Fatalf("%q comes before the check, and %q after it", brief(steps), brief(p.Pending(true)))
			}
			if c.early && !steps[0].Precedes(steps[1]) {
				t.Error("the creation does not wait for the removal")
			}
		})
	}
}

func TestARollbackRemovesOnlyServicesThatCameLater(t *testing.T) {
	s := plantest.New()
	for _, name := range []string{"before", "listed", "later"} {
		deploy(t, s, "services: {"+name+": {image: b}}", false)
	}

	if got := brief(planRollback(s, 2, cluster.OrderOptions{}).Pending(false)); got != "remove later" {
		t.Errorf("the steps are %q", got)
	}
}
