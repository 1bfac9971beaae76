package plan_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/api/revision"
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
		{`"@daily"`, `"false"`, cluster.BackupsRemoved},
	} {
		s := plantest.New()
		deploy(t, s, text, false)
		s.Volumes = []skepapi.NodeVolume{{Name: "app_data", Kept: true, Database: "MySQL"}}
		s.Visited = []string{"app_web"}

		risks := s.Plan(stackOf(t, strings.Replace(text, c.old, c.next, 1)), true).Risks()
		if len(risks) > 1 || cmp.Or(risks...).Code != c.want {
			t.Errorf("%s becomes %s: risks %v, want %q", c.old, c.next, risks, c.want)
		}
	}
}

func TestAVariableIsARiskUnlessItWasBlankBefore(t *testing.T) {
	const text = `services: {web: {image: web, command: "serve $MODE"}}`
	s := plantest.New()
	deploy(t, s, text, false, "MODE=live")
	blank := revision.Content{Stack: stackOf(t, text), Unset: []string{"MODE"}}

	if got := codesOf(s.PlanContent(blank, false).Risks()); got != string(cluster.VariableBlank) {
		t.Errorf("after a value: %q", got)
	}

	s.Contents[0].Unset = []string{"MODE"}
	if got := codesOf(s.PlanContent(blank, false).Risks()); got != "" {
		t.Errorf("after a blank: %q", got)
	}
}

func codesOf(risks []cluster.Risk) string {
	var codes []string
	for _, r := range risks {
		codes = append(codes, string(r.Code))
	}
	return strings.Join(codes, " ")
}

// wantDataRisk checks that there is one risk, which has a code and stops a script. If want is empty, there must be none.
func wantDataRisk(t *testing.T, risks []cluster.Risk, want cluster.RiskCode) {
	t.Helper()
	if codesOf(risks) != string(want) || want != "" && !risks[0].Stops(cluster.ByHand) {
		t.Errorf("the risks are %q, want the risk to data %q: %v", codesOf(risks), want, risks)
	}
}

func TestAnotherMajorVersionMayNotFindItsData(t *testing.T) {
	const file = `{services: {db: {image: "%s", volumes: ["data:/var/lib/data"]}}, volumes: {data: {}}}`
	const anonymous, named = "0123abcd", "app_data"
	digest := "@sha256:" + strings.Repeat("a", 64)

	for name, c := range map[string]struct {
		from, to, volume, database string
		want                       cluster.RiskCode
	}{
		"up, in the image's VOLUME":     {"postgres:17", "postgres:18", anonymous, "PostgreSQL", cluster.DataSwapped},
		"down, in a named volume":       {"postgres:18", "postgres:17", named, "PostgreSQL", cluster.DataSwapped},
		"with digests":                  {"postgres:17" + digest, "postgres:18" + digest, anonymous, "PostgreSQL", cluster.DataSwapped},
		"from a registry with a port":   {"r.test:5000/postgres:17", "r.test:5000/postgres:18", named, "PostgreSQL", cluster.DataSwapped},
		"to no tag":                     {"postgres:17", "postgres", named, "PostgreSQL", cluster.DataSwapped},
		"a minor version":               {"postgres:17.1", "postgres:17.2-alpine", anonymous, "PostgreSQL", ""},
		"MySQL in the image's VOLUME":   {"mysql:8", "mysql:9", anonymous, "MySQL", cluster.DataSwapped},
		"MySQL upgrades a named volume": {"mysql:8", "mysql:9", named, "MySQL", ""},
		"no database":                   {"wiki:1", "wiki:2", anonymous, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New()
			deploy(t, s, fmt.Sprintf(file, c.from), false)
			s.Volumes = []skepapi.NodeVolume{keptVolume(c.volume, "db", c.database)}

			wantDataRisk(t, s.Plan(stackOf(t, fmt.Sprintf(file, c.to)), false).Risks(), c.want)
		})
	}
}

func TestADatabasePortThatBecomesPublicIsARisk(t *testing.T) {
	for name, c := range map[string]struct {
		before, after string // fields of the service; before is empty if it is new
		want          cluster.RiskCode
	}{
		"a new service":           {"", `image: redis, ports: ["6379:6379"]`, cluster.DatabasePublic},
		"a new port":              {"image: redis", `image: redis, ports: ["6379:6379"]`, cluster.DatabasePublic},
		"under another number":    {"", `image: "r.test/postgres:17", ports: ["15432:5432"]`, cluster.DatabasePublic},
		"under any number":        {"", `image: mariadb, ports: [3306]`, cluster.DatabasePublic},
		"it leaves the loopback":  {`image: redis, ports: ["127.0.0.1:6379:6379"]`, `image: redis, ports: ["6379:6379"]`, cluster.DatabasePublic},
		"at the loopback":         {"image: redis", `image: redis, ports: ["127.0.0.1:6379:6379"]`, ""},
		"it was public before":    {`image: redis, ports: ["6379:6379"]`, `image: "redis:8", ports: ["6379:6379"]`, ""},
		"a port for its metrics":  {"", `image: redis, ports: ["9121:9121"]`, ""},
		"a proxy with its number": {"", `image: haproxy, ports: ["6379:6379"]`, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New()
			if c.before != "" {
				deploy(t, s, "services: {db: {"+c.before+"}}", false)
			}

			wantDataRisk(t, s.Plan(stackOf(t, "services: {db: {"+c.after+"}}"), false).Risks(), c.want)
		})
	}
}

func TestRemovingAServiceWithDataIsARisk(t *testing.T) {
	const web, volumes = "services:\n  web: {image: web}\n", "volumes: {data: {}}"
	const db = "  db: {image: db, volumes: [data:/data]}\n"
	named := keptVolume("app_data", "db", "")

	for name, c := range map[string]struct {
		volume skepapi.NodeVolume
		other  string // a service that the new file has
		want   cluster.RiskCode
	}{
		"a named volume":         {named, "", cluster.DataUnmounted},
		"the image's VOLUME":     {keptVolume("0123abcd", "db", ""), "", cluster.DataUnmounted},
		"a volume without data":  {skepapi.NodeVolume{Name: "app_data"}, "", ""},
		"it is renamed":          {named, "  store: {image: db, volumes: [data:/data]}\n", ""},
		"only a reader is left":  {named, "  save: {image: save, volumes: [data:/data:ro]}\n", cluster.DataUnmounted},
		"its profile is not set": {named, "  db: {image: db, volumes: [data:/data], profiles: [db]}\n", ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New()
			s.Apply(t, s.PlanContent(fileOf(t, "compose.yaml", web+db+volumes), false))
			s.Volumes = []skepapi.NodeVolume{c.volume}

			wantDataRisk(t, s.PlanContent(fileOf(t, "compose.yaml", web+c.other+volumes), false).Risks(), c.want)
		})
	}
}

// A stack that was removed has left its volumes, and a backup needs the service.
func TestAMigrationOfDataWithoutItsServiceIsARisk(t *testing.T) {
	const db = "volumes: {data: {}}\nservices:\n  db: {image: db, volumes: [data:/data], deploy: {labels: {skep.backup: '@daily'}}}\n"
	const job = "  migrate: {image: web, deploy: {mode: replicated-job}}"
	const hook = "  web: {image: web, deploy: {labels: {skep.hook.pre-update: migrate}}}"
	const ownJob = "  migrate: {image: db, deploy: {mode: replicated-job}}"

	for name, c := range map[string]struct {
		migration                 string
		hasData, hadBackups, runs bool
		early                     bool // the database starts before the backups
		want                      cluster.RiskCode
	}{
		"a job":                {migration: job, hasData: true, hadBackups: true, early: true},
		"a hook":               {migration: hook, hasData: true, hadBackups: true, early: true},
		"a job of its image":   {migration: ownJob, hasData: true, hadBackups: true, want: cluster.DataNotBackedUp},
		"no migration":         {hasData: true, hadBackups: true},
		"no data":              {migration: job, hadBackups: true},
		"it never had backups": {migration: ownJob, hasData: true},
		"the database runs":    {migration: job, hasData: true, hadBackups: true, runs: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New()
			if c.runs {
				deploy(t, s, db, false)
			}
			if c.hasData {
				s.Volumes = []skepapi.NodeVolume{keptVolume("app_data", "db", "MySQL")}
			}

			p := s.Plan(stackOf(t, db+c.migration), false)
			wantDataRisk(t, p.Unprotected(func(service string) bool { return c.hadBackups && service == "app_db" }), c.want)
			if steps := p.EarlySteps(); (len(steps) == 1) != c.early {
				t.Errorf("the early steps are %v", steps)
			}
			if points := p.RestorePoints(func(string) bool { return true }); (len(points) == 1) != c.runs {
				t.Errorf("the restore points are %v", points)
			}
		})
	}
}

func TestReleasingAKeptVolumeEndsItsBackups(t *testing.T) {
	const file = `{services: {db: {image: db, volumes: ["data:/d"], deploy: {labels: {%s}}}}, volumes: {data: {}}}`

	for next, want := range map[string]cluster.RiskCode{
		`skep.keep-data: "false"`:                        cluster.BackupsRemoved,
		`skep.keep-data: "false", skep.backup: "@daily"`: "",
		`skep.keep-data: "true"`:                         "",
	} {
		s := plantest.New()
		deploy(t, s, fmt.Sprintf(file, ""), false)
		s.Volumes = []skepapi.NodeVolume{keptVolume("app_data", "db", "")}

		wantDataRisk(t, s.Plan(stackOf(t, fmt.Sprintf(file, next)), false).Risks(), want)
	}
}

func TestAVariableThatLosesItsValueStopsAScript(t *testing.T) {
	for name, c := range map[string]struct {
		before, after string   // fields of the service
		env           []string // of the second deploy; the first has KEY
		unset, stops  bool
	}{
		"it is not set":     {before: "environment: {A: $KEY}", unset: true, stops: true},
		"it is empty":       {before: "environment: {A: $KEY}", env: []string{"KEY="}, stops: true},
		"it is passed on":   {before: "environment: [KEY]", stops: true},
		"in a command":      {before: "command: serve $KEY", unset: true, stops: true},
		"in a label":        {before: "deploy: {labels: {a: '${KEY}'}}", unset: true, stops: true},
		"the file empties":  {before: "environment: {A: a}", after: "environment: {A: ''}", stops: true},
		"it has a new one":  {before: "environment: {A: $KEY}", env: []string{"KEY=new"}},
		"the file drops it": {before: "environment: {A: $KEY}", after: "environment: {}"},
		"it never had one":  {before: "command: $KEYS", after: "command: $KEYS $KEY", unset: true},
	} {
		read := func(fields string, env ...string) revision.Content {
			text := strings.NewReader("services: {web: {image: web, " + fields + "}}")
			return contentOf(t, compose.Source{Files: []string{"-"}, Stdin: text, Environ: append(env, "KEYS=1")})
		}

		s := plantest.New()
		s.Apply(t, s.PlanContent(read(c.before, "KEY=1"), false))
		next := read(cmp.Or(c.after, c.before), c.env...)
		if c.unset {
			next.Unset = []string{"KEY"}
		}

		risks := s.PlanContent(next, false).Risks()
		if slices.ContainsFunc(risks, func(r cluster.Risk) bool { return r.Stops(cluster.ByHand) }) != c.stops {
			t.Errorf("%s: the risks are %v", name, risks)
		}
	}
}
