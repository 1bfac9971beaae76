package plan_test

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestARemovalWarnsOfTheServicesThatItInterrupts(t *testing.T) {
	const before = `
volumes: {data: {}}
services:
  db: {image: mysql, volumes: ["data:/d"]}
  cache: {image: redis}
  worker: {image: worker}
  web: {image: web, command: celery worker, environment: {DB_HOST: db, CACHE: "redis://cache:6379"}}
`
	for name, c := range map[string]struct {
		edits []string
		want  string
	}{
		"a renamed database":  {[]string{"  db:", "  sql:", "HOST: db", "HOST: sql"}, "app_sql takes over its volume"},
		"its clients":         {[]string{"  db:", "  sql:", "HOST: db", "HOST: sql"}, "app_web cannot reach it"},
		"a renamed cache":     {[]string{"  cache:", "  memory:", "//cache", "//memory"}, "app_web cannot reach it"},
		"one that is in use":  {[]string{"  cache: {image: redis}\n", ""}, "app_web will still name it"},
		"one that was in use": {[]string{"  cache: {image: redis}\n", "", "//cache", "//example.com"}, ""},
		"a renamed worker":    {[]string{"  worker:", "  jobs:"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New()
			deploy(t, s, before, true)

			got := ""
			for _, step := range s.Plan(stackOf(t, strings.NewReplacer(c.edits...).Replace(before)), true).Steps {
				if step.Verb == skepapi.Remove {
					got += step.Warning
				}
			}
			if !strings.Contains(got, c.want) || c.want == "" && got != "" {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
