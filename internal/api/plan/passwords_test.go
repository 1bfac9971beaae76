package plan_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// These are the databases as release 1.3 added them. Each has a verb for its password.
const (
	formerPostgres = `image: "postgres:18", environment: {POSTGRES_USER: app, POSTGRES_PASSWORD: %q}, volumes: ["postgres-data:/d"],
    healthcheck: {test: [CMD, pg_isready, --host=127.0.0.1, --username=app]}`
	formerMariaDB = `image: "mariadb:11.8", volumes: ["mariadb-data:/d"], healthcheck: {test: [CMD, healthcheck.sh, --connect, --innodb_initialized]},
    environment: {MARIADB_DATABASE: app, MARIADB_USER: app, MARIADB_PASSWORD: %[1]q, MARIADB_ROOT_PASSWORD: %[1]q, MARIADB_ROOT_HOST: localhost}`
	formerRedis = `image: "redis:8", command: [redis-server, --appendonly, "yes", --requirepass, %[1]q], environment: {REDISCLI_AUTH: %[1]q},
    volumes: ["redis-data:/d"]`
)

// databaseFile returns a file whose service db has some fields. These have a verb for value.
func databaseFile(fields, value string, otherServices ...string) string {
	return "{services: {db: {" + fmt.Sprintf(fields, value) + "}, " + strings.Join(otherServices, ", ") + "},\n" +
		"  volumes: {data: {}, postgres-data: {}, mariadb-data: {}, redis-data: {}}}"
}

func TestAVariableThatIsReadOnlyAtTheFirstStartIsARisk(t *testing.T) {
	const own = `image: db, volumes: ["data:/d"], `
	const label = `, deploy: {labels: {skep.set-password: "%t"}}`
	const password = own + `environment: {POSTGRES_PASSWORD: %q}`
	const risk, advice = "Change the password in the database first", "or give the service the label skep.set-password=true"
	on, off := fmt.Sprintf(label, true), fmt.Sprintf(label, false)

	for name, c := range map[string]struct{ database, fields, want string }{
		"a password":                 {"PostgreSQL", password, advice},
		"with the label":             {"PostgreSQL", password + on, ""},
		"with its own entrypoint":    {"PostgreSQL", password + on + ", entrypoint: [start]", risk},
		"with options":               {"PostgreSQL", password + on + ", command: [-c, jit=off]", ""},
		"PostgreSQL of 1.3":          {"PostgreSQL", formerPostgres, ""},
		"MariaDB of 1.3":             {"MariaDB", formerMariaDB, ""},
		"one of 1.3 that opts out":   {"PostgreSQL", formerPostgres + off, advice},
		"one that only resembles it": {"PostgreSQL", strings.Replace(formerPostgres, "--host=", "-h", 1), advice},
		"with its own --init-file":   {"MariaDB", own + `environment: {MARIADB_PASSWORD: %q}, command: [--init-file=/a]` + on, risk},
		"a user, with the label":     {"PostgreSQL", own + `environment: {POSTGRES_PASSWORD: a, POSTGRES_USER: %q}` + on, "Keep the former name"},
		"a database's name":          {"MariaDB", own + `environment: {MYSQL_DATABASE: %q}`, "Keep the former name"},
		"root of MySQL":              {"MySQL", own + `environment: {MYSQL_ROOT_PASSWORD: %q}`, risk},
		"MongoDB":                    {"MongoDB", own + `environment: {MONGO_INITDB_ROOT_PASSWORD: %q}`, risk},
		"another file":               {"PostgreSQL", own + `environment: {POSTGRES_PASSWORD_FILE: %q}`, risk},
		"another variable":           {"PostgreSQL", own + `environment: {TZ: %q}`, ""},
		"an application with files":  {"", password, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New()
			deploy(t, s, databaseFile(c.fields, "sesame1"), false)
			volume := s.Service("app_db").Spec.TaskTemplate.ContainerSpec.Mounts[0].Source
			s.Volumes = []skepapi.NodeVolume{keptVolume(volume, "db", c.database)}

			risks := s.Plan(stackOf(t, databaseFile(c.fields, "sesame2")), false).Risks()
			if c.want == "" {
				wantDataRisk(t, risks, "")
				return
			}

			wantDataRisk(t, risks, cluster.DatabaseLocked)
			text := fmt.Sprint(risks)
			if !strings.Contains(text, c.want) || strings.Contains(text, "sesame") || strings.Contains(text, advice) != (c.want == advice) {
				t.Errorf("the risk is %s, want %q and no value", text, c.want)
			}
		})
	}
}

func TestAPasswordThatWouldNotWorkIsRefused(t *testing.T) {
	for _, c := range []struct {
		password string
		inURL    bool
		want     string
	}{
		{"sesame-._~!&'()*+,;=:", true, ""},
		{`sesame "ä" \ @/`, false, ""},
		{"sesame/1", true, "would break the URL in URL of app_web"},
		{"sesame%41", true, "would break the URL"},
		{"sesame ä", true, "would break the URL"},
		{"sesame\n", false, "line break"},
		{strings.Repeat("sesame", 100), false, "longer than 512 bytes"},
		{"", false, "is empty"},
	} {
		for _, fields := range []string{formerPostgres, formerMariaDB, formerRedis} {
			variable := c.password
			if c.inURL {
				variable = "db://app:" + c.password + "@db/app"
			}
			web := fmt.Sprintf("web: {image: web, environment: {URL: %q}}", variable)

			s := plantest.New()
			err := s.Plan(stackOf(t, databaseFile(fields, c.password, web)), false).CheckPossible()
			if text := fmt.Sprint(err); (err != nil) != (c.want != "") || !strings.Contains(text, c.want) || strings.Contains(text, "sesame") {
				t.Errorf("%q in %.16s: got %v, want %q and no value", c.password, fields, err, c.want)
			}

			deploy(t, s, databaseFile(fields, c.password, web), false)
			if err := s.Plan(stackOf(t, databaseFile(fields+", user: db", c.password, web)), false).CheckPossible(); err != nil {
				t.Errorf("%q in %.16s is refused although it runs already: %v", c.password, fields, err)
			}
		}
	}
}

func TestRedisLosesItsPasswordArgumentOnlyWhenItRestartsAnyway(t *testing.T) {
	file := databaseFile(formerRedis, "sesame1")
	deploying := func(text string) func(*plantest.Swarm) *plan.Plan {
		return func(s *plantest.Swarm) *plan.Plan { return s.Plan(stackOf(t, text), false) }
	}
	restarting := func(s *plantest.Swarm) *plan.Plan {
		return plan.New(plan.Order{Content: s.Content(s.LiveID), Cause: cluster.ByRestart, Only: []string{"app_db"}}, &s.State)
	}

	for name, c := range map[string]struct {
		plan  func(*plantest.Swarm) *plan.Plan
		stays bool
	}{
		"no change":      {deploying(file), true},
		"a label":        {deploying(databaseFile(formerRedis+", deploy: {labels: {a: b}}", "sesame1")), true},
		"a new password": {deploying(databaseFile(formerRedis, "sesame2")), false},
		"a restart":      {restarting, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New()
			deploy(t, s, file, false)
			former := stackOf(t, file).Services[0].Spec.TaskTemplate.ContainerSpec.Args
			s.Service("app_db").Spec.TaskTemplate.ContainerSpec.Args = former

			p := c.plan(s)
			if name == "no change" && p.Changes() {
				t.Errorf("the plan is:\n%s", told(p))
			}
			s.Apply(t, p)

			args := s.Service("app_db").Spec.TaskTemplate.ContainerSpec.Args
			if slices.Equal(args, former) != c.stays || strings.Contains(fmt.Sprint(args), "sesame") != c.stays {
				t.Errorf("the command is %q", args)
			}
			if next := c.plan(s); next.Cause != cluster.ByRestart && next.Changes() {
				t.Errorf("the next plan is:\n%s", told(next))
			}
		})
	}
}
