package reader

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/stack/compose/databases"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// folderOf has the texts of files by their names.
type folderOf = map[string]string

// impliedStack is a project without a Compose file in the working directory, and the stack app that it is deployed as.
type impliedStack struct {
	*testing.T
	src   compose.Source
	stack *compose.Stack
	notes string
}

func newImplied(t *testing.T, project folderOf) *impliedStack {
	t.Chdir(files(t, project))
	return &impliedStack{T: t}
}

// store sets variables of the stack, each given as NAME=VALUE.
func (s *impliedStack) store(entries ...string) *impliedStack {
	s.src.Stored.Variables = maps.Collect(maps.All(s.src.Stored.Variables))
	for _, entry := range entries {
		name, value, _ := strings.Cut(entry, "=")
		s.src.Stored.Variables[name] = value
	}

	return s
}

func (s *impliedStack) write(name, text string) {
	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		s.Fatal(err)
	}
}

func (s *impliedStack) try() error {
	p, err := Load(s.Context(), "app", s.src)
	if err != nil {
		return err
	}

	s.stack, err = p.Stack("app")
	s.notes = strings.Join(p.Notes, "\n")

	return err
}

func (s *impliedStack) read() *impliedStack {
	s.Helper()
	if err := s.try(); err != nil {
		s.Fatal(err)
	}

	return s
}

// goLive makes the stack that was read the live revision.
func (s *impliedStack) goLive() *compose.Stack {
	live := revision.WithReferences(s.stack)
	for i := range live.Services {
		live.Services[i].Built = live.Services[i].Build != nil
	}
	s.src.Running = func() compose.Running { return compose.Running{Stack: live} }

	return live
}

func (s *impliedStack) service(name string) *compose.Service {
	s.Helper()
	found := compose.Running{Stack: s.stack}.Service(name)
	if found == nil {
		s.Fatalf("there is no service %s", name)
	}

	return found
}

// describe returns the facts of a service that the tests look at.
func (s *impliedStack) describe(name string) string {
	service := s.service(name)
	c := service.Spec.TaskTemplate.ContainerSpec
	text := fmt.Sprintf("entrypoint=%q command=%q init=%t env=%q link=%s", c.Command, c.Args, c.Init != nil, c.Env, service.Spec.Labels[labels.Link])
	if labels.Parse(service.Spec.Labels).ShareData {
		text = "shares " + text
	}
	for _, m := range c.Mounts {
		text += " mount=" + m.Target + " "
	}

	return text
}

// has checks that a text has some parts, and lacks those that begin with "!".
func (s *impliedStack) has(text string, parts ...string) {
	s.Helper()
	for _, part := range parts {
		if part, lacks := strings.CutPrefix(part, "!"); strings.Contains(text, part) == lacks {
			s.Errorf("has %q is %t in:\n%s", part, lacks, text)
		}
	}
}

func TestOnlyTheSiteTheMigrationAndWorkersOfAProcfileStart(t *testing.T) {
	s := newImplied(t, folderOf{
		"Dockerfile": "FROM x\nEXPOSE 3000\nVOLUME [\"/app/storage\", \"/tmp\"]",
		"Procfile":   "release: migrate\nmail-worker: work \"$QUEUE\"\nconsole: rails console\nclock: tick",
	}).read()

	s.has(s.describe("web"), `"PORT=3000"`, "mount=/app/storage", "!/tmp", "command=[]")
	s.has(s.describe("mail-worker"), `entrypoint=[] command=["sh" "-c" "work \"$QUEUE\""] init=true`)
	s.has(s.describe("console"), `command=["rails" "console"]`)
	s.has(s.notes, "skep service scale app_console=1", "app_clock=1", "!worker")
	equal(t, "replicas", []bool{s.service("console").StartsStopped, s.service("mail-worker").StartsStopped}, []bool{true, false})
	equal(t, "the worker waits", s.service("mail-worker").After[0].Completed, true)

	// A stack of 1.3 runs all its lines.
	live := s.goLive()
	compose.Running{Stack: live}.Service("clock").StartsStopped = false
	s.read()
	equal(t, "replicas", []bool{s.service("console").StartsStopped, s.service("clock").StartsStopped}, []bool{true, false})
}

func TestAProjectWithoutASiteRunsItsOnlyLine(t *testing.T) {
	s := newImplied(t, folderOf{"Dockerfile": "FROM x", "Procfile": "bot: run"}).read()
	s.goLive()

	equal(t, "services", len(s.read().stack.Services), 1)
	equal(t, "stopped", s.service("bot").StartsStopped, false)
}

func TestAnEntrypointStaysIfItRunsItsArguments(t *testing.T) {
	for entrypoint, stays := range map[string]bool{
		`["/rails/bin/prepare"]`: true, `["/usr/bin/tini", "--"]`: true, `["/usr/bin/setup"]`: true, `["docker-entrypoint.sh"]`: true,
		`["/rails/bin/entrypoint"]`: false, `["node", "server.js"]`: false, `/rails/bin/prepare`: false,
	} {
		s := newImplied(t, folderOf{
			"Dockerfile": "FROM x\nCOPY tools/first.sh /usr/bin/setup\nENTRYPOINT " + entrypoint, "Procfile": "web: puma",
			"bin/prepare": "#!/bin/sh\nrm pid\nexec \"${@}\"", "tools/first.sh": "#!/bin/sh\nexec gosu app \"$@\"",
			"bin/entrypoint": "#!/bin/sh\nexec puma \"$@\"",
		}).read()

		equal(t, entrypoint, strings.Contains(s.describe("web"), `entrypoint=[] command=["puma"]`), stays)
	}
}

func TestAnImageThatRunsItsProcfileIsOneService(t *testing.T) {
	s := newImplied(t, folderOf{"Dockerfile": "FROM x\nCMD [\"foreman\", \"start\"]", "Procfile": "web: a\nredis: b\nworker: c"}).read()

	equal(t, "services", len(s.stack.Services), 1)
	s.has(s.describe("web"), "command=[]")
}

func TestFilesAreReadAsPeopleSaveThem(t *testing.T) {
	project := folderOf{
		"package.json": "{\n\"scripts\": {\"start\": \"node a.js\"}\n}\n", ".nvmrc": "v20\n", "fly.toml": "[mounts]\ndestination = \"/data\"\n",
		"Procfile": "# all\nweb: gunicorn \\\n  wsgi:app\nworker: work\n",
	}
	summary := func(project folderOf) string {
		s := newImplied(t, project).read()
		return fmt.Sprint(len(s.stack.Services), s.describe("web"), s.stack.Recipe.Dockerfile)
	}

	clean := summary(project)
	(&impliedStack{T: t}).has(clean, `2entrypoint=[] command=["gunicorn" "wsgi:app"]`, "FROM node:20 ", "mount=/data")

	for name, save := range map[string]func(string) string{
		"CRLF": func(text string) string { return "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n") },
		"CR":   func(text string) string { return strings.ReplaceAll(text, "\n", "\r") },
		"UTF-16": func(text string) string {
			text, _ = unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
			return text
		},
	} {
		saved := folderOf{}
		for file, text := range project {
			saved[strings.Replace(file, "Procfile", "Procfile.txt", 1)] = save(text)
		}
		equal(t, name, summary(saved), clean)
	}
}

func TestAnIgnoredDotEnvStaysOnThisComputer(t *testing.T) {
	for _, inRepository := range []bool{true, false} {
		s := newImplied(t, folderOf{"Dockerfile": "FROM x\nEXPOSE 80", ".env": "DEBUG=1\nMAIL=dev\nKEY=dev"}).store("KEY=stored")
		if _, err := exec.LookPath("git"); err == nil && inRepository {
			equal(t, "git init", exec.Command("git", "init", "-q").Run(), nil)
		}
		s.has(s.read().describe("web"), "DEBUG=1", "KEY=stored")

		s.write(".gitignore", "/.env\r\n")
		withFile := s.stack
		s.has(s.read().describe("web"), "!DEBUG", "KEY=stored")
		s.has(s.notes, "not sent, because git ignores that file: DEBUG, MAIL.", "skep stack set app --env-file .env")
		equal(t, "excluded", s.service("web").Build.Excludes(), []string{".env"})

		// A stack that runs with the file keeps those variables, and gets no new ones.
		s.stack = withFile
		s.write(".env", "DEBUG=2\nNEW=1")
		for range 2 {
			s.goLive()
			s.has(s.read().describe("web"), "DEBUG=2", "!NEW", "!MAIL")
			s.has(s.notes, "runs with these variables of .env, which git ignores: DEBUG.", "that file: NEW.")
			equal(t, "excluded", len(s.service("web").Build.Excludes()), 0)
		}

		s.write("compose.skep.yaml", "services: {web: {env_file: [.env]}}")
		s.has(s.read().describe("web"), "NEW=1")
	}
}

func TestTheDotEnvOfAHerokuAppIsForDevelopment(t *testing.T) {
	for _, cloned := range []bool{false, true} {
		s := newImplied(t, folderOf{"Dockerfile": "FROM x", "Procfile": "web: a", ".env": "ENVIRONMENT=development"})
		s.src.Cloned = cloned
		s.has(s.read().describe("web"), "ENVIRONMENT=")
		withFile := s.stack

		s.write("app.json", "{}")
		s.has(s.read().describe("web"), "!ENVIRONMENT=")
		s.has(s.notes, "is for 'heroku local': ENVIRONMENT.", "skep stack set app --env-file .env")
		equal(t, "excluded", len(s.service("web").Build.Excludes()), 0)

		s.stack = withFile
		s.goLive()
		s.has(s.read().describe("web"), "ENVIRONMENT=")
	}
}

func TestStoredValuesReachTheArgumentsAndSecretsOfADockerfile(t *testing.T) {
	s := newImplied(t, folderOf{"Dockerfile": "FROM x AS a\nARG API USER LATER=1\nRUN --mount=type=secret,id=TOKEN,env=T b\nFROM y"})
	s.src.Environ = []string{"USER=me"}
	s.store("API=https://api", "TOKEN=t0ken", "OTHER=x").read()

	build := s.service("web").Build
	token, _ := build.Secrets["TOKEN"]()
	equal(t, "build", []any{build.Args, len(build.Secrets), string(token)}, []any{[]string{"API=https://api"}, 1, "t0ken"})

	usage := revision.UsageOf(s.goLive())
	equal(t, "needs a deploy", []bool{usage.IsFixed("API"), usage.IsStale("LATER", "2"), usage.IsFixed("TOKEN")}, []bool{true, true, false})
}

func TestAFolderWithADockerfileOutranksTheComposeFileAboveIt(t *testing.T) {
	s := newImplied(t, folderOf{
		"compose.yaml": "services: {db: {image: postgres}}", "Dockerfile.prod": "FROM x\nEXPOSE 81",
		"client/Dockerfile": "FROM x\nEXPOSE 82", "docs/index.html": "",
	})
	root, _ := os.Getwd()

	for _, c := range []struct{ dir, file, want, note string }{
		{".", "", "db", ""}, {".", "Dockerfile.prod", "web", ""},
		{"client", "", "web", "compose.yaml is not read, because this folder is a project of its own"},
		{"docs", "", "db", "To deploy the project of index.html in their place, name that file with -c"}, {"docs", "index.html", "web", ""},
	} {
		t.Chdir(filepath.Join(root, c.dir))
		s.src.Files = strings.Fields(c.file)
		equal(t, c.dir+" "+c.file, s.read().stack.Services[0].Name, c.want)
		s.has(s.notes, c.note)
	}
}

var (
	rails = folderOf{
		"Dockerfile": "FROM ruby\nWORKDIR /rails\nEXPOSE 80", "config/application.rb": "class Application < Rails::Application",
		"config/database.yml": "production:\n  primary:\n    database: storage/production.sqlite3", "config/credentials.yml.enc": "x",
	}
	laravel = folderOf{
		"Dockerfile": "FROM php\nCOPY . /var/www/html", "artisan": "", "config/database.php": "'default' => env('DB_CONNECTION', 'sqlite'),",
	}
	django = folderOf{
		"requirements.txt": "Django==5.2", "manage.py": `os.environ.setdefault("DJANGO_SETTINGS_MODULE", "site.settings")`, "site/wsgi.py": "",
		"site/settings.py": "SECRET_KEY = 'django-insecure-x'\n'django.contrib.staticfiles'\n'NAME': BASE_DIR / 'db.sqlite3',",
	}
)

// with returns a project with further files, given as name, text, name, text and so on.
func with(project folderOf, more ...string) folderOf {
	project = maps.Clone(project)
	for file := range slices.Chunk(more, 2) {
		project[file[0]] = file[1]
	}

	return project
}

func TestKnownFrameworksKeepTheirDataAndGetTheirVariables(t *testing.T) {
	added, err := databases.AddAlone(nil, "postgres")
	if err != nil {
		t.Fatal(err)
	}
	const url = "postgresql://app:to-be-generated.POSTGRES_PASSWORD.@postgres:5432/app"

	for name, c := range map[string]struct {
		project folderOf
		want    []string
	}{
		"Rails": {rails, []string{"shares ", "mount=/rails/storage ", "RAILS_MASTER_KEY is not set: Rails needs it"}},
		"Rails with PostgreSQL": {
			with(rails, "compose.skep.yaml", string(added), "config/database.yml", "adapter: postgresql\nproduction:\n  queue:\n"),
			[]string{"!mount", `"DATABASE_URL=` + url, "QUEUE_DATABASE_URL=" + url + "_queue", "!CACHE"},
		},
		"Laravel":                 {laravel, []string{"link=/var/www/html/database/database.sqlite=", "mount=/var/www/html/storage/app ", "APP_URL=https://app.test"}},
		"Laravel with PostgreSQL": {with(laravel, "compose.skep.yaml", string(added)), []string{"DB_URL=" + url, "DB_CONNECTION=pgsql", "!sqlite"}},
		"Django":                  {django, []string{"link=/app/db.sqlite3=/var/lib/skep-data/app-db-sqlite3/db.sqlite3", "SECRET_KEY=to-be-generated"}},
		"Django without its URL":  {with(django, "compose.skep.yaml", string(added)), []string{"link=/app/db.sqlite3", "does not read DATABASE_URL"}},
		"Django with its URL": {
			with(django, "compose.skep.yaml", string(added), "site/settings.py", "dj_database_url.config(BASE_DIR / 'db.sqlite3')"), []string{"!sqlite"},
		},
		"Phoenix": {folderOf{"Dockerfile": "FROM x", "mix.exs": "{:phoenix, 1}"}, []string{"PHX_HOST=app.test", "SECRET_KEY_BASE=to-be"}},
		"Next.js": {folderOf{"Dockerfile": "FROM x", "package.json": `{"dependencies": {"next": "1"}}`}, []string{"HOSTNAME=0.0.0.0"}},
		"Prisma": {
			folderOf{
				"package.json":         `{"scripts": {"start": "a"}, "devDependencies": {"prisma": "6"}}`,
				"prisma/schema.prisma": "provider = \"sqlite\"\n  url = env(\"DATABASE_URL\")",
			},
			[]string{"DATABASE_URL=file:/app/prisma/data.db", "link=/app/prisma/data.db="},
		},
		"Fly.io": {
			folderOf{
				"Dockerfile": "FROM x\nENV DATABASE_URL=file:/data/sqlite.db",
				"fly.toml":   "[[mounts]]\ndestination = '/data'\n[http_service]\ninternal_port = '8081'",
			},
			[]string{"shares ", "link= mount=/data ", "PORT=8081"},
		},
		"only a URL": {folderOf{"Dockerfile": "FROM x\nENV DATABASE_URL=sqlite:////srv/a.db"}, []string{"link=/srv/a.db="}},
		"Kamal": {
			folderOf{"Dockerfile": "FROM x", "config/deploy.yml": "proxy: {app_port: 3000}\nvolumes: ['a:/up', '/etc/b:/b:ro']"},
			[]string{"!shares ", "link= mount=/up ", "!/b", "PORT=3000"},
		},
		"an unreadable fly.toml": {folderOf{"Dockerfile": "FROM x", "fly.toml": "["}, []string{"skipped, with the volumes and the port that it may name: fly.toml"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newImplied(t, c.project)
			s.src.Stored.DefaultHost = "app.test"
			s.read()

			s.has(fmt.Sprintln(s.describe("web"), s.notes, s.stack.Obstacles), c.want...)
		})
	}
}

func TestARunningStackGetsNoNewKey(t *testing.T) {
	s := newImplied(t, folderOf{"Dockerfile": "FROM x\nWORKDIR /app"}).read()
	s.goLive()
	s.write("mix.exs", "{:phoenix, 1}")
	s.write("artisan", "")

	s.has(fmt.Sprint(s.read().describe("web"), s.stack.Obstacles), "!SECRET_KEY_BASE", "!APP_KEY")
}

func TestAStoredURLOutranksAnAddedDatabase(t *testing.T) {
	added, err := databases.AddAlone(nil, "postgres")
	if err != nil {
		t.Fatal(err)
	}

	s := newImplied(t, folderOf{"Dockerfile": "FROM x", "compose.skep.yaml": string(added)})
	s.src.Stored.Variables = map[string]string{"DATABASE_URL": "postgres://old.test/shop"}

	s.has(s.read().describe("web"), "!@postgres")
	s.has(s.notes, "skep stack set app --rm DATABASE_URL")
}
