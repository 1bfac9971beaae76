package reader

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/buildkit/frontend/dockerfile/parser"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
)

// node returns a project with a package.json, which has these scripts and dependencies. more is as in with.
func node(scripts, dependencies string, more ...string) folderOf {
	return with(folderOf{"package.json": `{"scripts": {` + scripts + `}, "dependencies": {` + dependencies + `}}`}, more...)
}

var (
	vite      = node(`"build": "vite build"`, `"vite": "7"`, "index.html", "", "package-lock.json", "")
	express   = node(`"start": "node index.js"`, `"express": "5"`)
	fastAPI   = folderOf{"pyproject.toml": "[project]\nrequires-python = '>=3.11,<4'\ndependencies = ['FastAPI[standard]>=1']", "app/main.py": "api = FastAPI()"}
	goProject = folderOf{"go.mod": "module m\ngo 1.23.4", "cmd/api/main.go": "package main\nvar a = \":4000\"", "cmd/seed/seed.go": "package main"}
)

func TestADockerfileIsGeneratedFromTheProjectsFiles(t *testing.T) {
	engines := func(versions string) folderOf {
		return folderOf{"package.json": `{"engines": {"node": "` + versions + `"}, "scripts": {"start": "a"}}`}
	}

	for name, c := range map[string]struct {
		project folderOf
		want    []string
	}{
		"Vite":           {vite, []string{"Vite, as static files from dist: package.json has vite", "npm ci", "$uri/ /index.html;", "/app/dist /site/"}},
		"Vite elsewhere": {with(vite, "vite.config.js", "outDir: './www'"), []string{"/app/www /site/"}},
		"Vite and a server": {
			node(`"build": "vite build", "start": "node s.js"`, `"vite": "7"`, "index.html", ""), []string{`"node s.js"]`, "!nginx"},
		},
		"Next.js":       {node(`"build": "next build", "start": "next start"`, `"next": "16"`), []string{`"next start"]`, "USER node"}},
		"Next's export": {node(`"build": "b", "start": "next start"`, `"next": "16"`, "next.config.ts", `output: "export"`), []string{"/app/out", "=404;"}},
		"a comment":     {node(`"build": "b"`, `"next": "16"`, "next.config.ts", `  // output: "export"`), []string{"!nginx"}},
		"Nest":          {node(`"start": "nest start", "start:prod": "node dist/main"`, `"@nestjs/core": "1"`), []string{`"node dist/main"]`}},
		"SvelteKit": {
			node(`"build": "b", "prepare": "svelte-kit sync"`, `"@sveltejs/kit": "2"`, "svelte.config.js", "adapter-node"),
			[]string{"npm pkg delete scripts.prepare && npm install", "npm run prepare && npm run build", `"node build"]`},
		},
		"adapter-auto": {
			node(`"build": "b"`, `"@sveltejs/kit": "2", "@sveltejs/adapter-auto": "^7.0.1"`, "svelte.config.js", "adapter-auto"),
			[]string{"&& npm add -D @sveltejs/adapter-node@5\nCOPY", "GCP_BUILDPACKS=true npm run build"},
		},
		"a later adapter-auto": {
			node(`"build": "b"`, `"@sveltejs/kit": "3", "@sveltejs/adapter-auto": "^8.0.0"`, "svelte.config.js", "adapter-auto"),
			[]string{"!add -D", "GCP_BUILDPACKS=true"},
		},
		"a fixed port":   {with(express, "index.js", "app.listen(4567)"), []string{"EXPOSE 4567"}},
		"a default port": {with(express, "index.js", "const port = 4567 || process.env.PORT"), []string{"EXPOSE 3000"}},
		"a worker":       {with(express, "Procfile", "worker: node bot.js"), []string{"!EXPOSE", "!CMD"}},
		"pnpm":           {with(express, "pnpm-lock.yaml", "lockfileVersion: '6.0'"), []string{"--force pnpm@8", "pnpm install --frozen-lockfile"}},
		"Yarn 1":         {with(express, "yarn.lock", ""), []string{"--force yarn@1\n", "yarn install --frozen-lockfile"}},
		"Yarn 4":         {with(express, "yarn.lock", "__metadata:"), []string{"cli-dist@4", "--immutable"}},
		"packageManager": {
			folderOf{"package.json": `{"packageManager": "pnpm@9.1.0+sha1.a", "main": "a.js"}`, "a.js": "", "yarn.lock": ""},
			[]string{"pnpm@9.1.0\n", "!frozen", `"node a.js"]`},
		},
		".nvmrc":         {with(engines("18"), ".nvmrc", "lts/Iron"), []string{"FROM node:iron "}},
		".tool-versions": {with(express, ".tool-versions", "ruby 3.3.0\nnodejs 22.4.1"), []string{"FROM node:22.4.1 "}},
		"20.x":           {engines("20.x"), []string{"FROM node:20 "}},
		"an open range":  {engines("^18.17 || >=20.3"), []string{"FROM node:lts "}},
		"a closed range": {engines(">=18 <22"), []string{"FROM node:20 "}},

		"static files": {folderOf{"index.html": "", "package.json": `{"devDependencies": {"prettier": "3"}}`}, []string{". /site/", "!node"}},
		"Django": {
			with(django, "runtime.txt", "python-3.12.4"),
			[]string{"FROM python:3.12.4\n", "install gunicorn whitenoise", "from site.settings import", "collectstatic", "migration: python manage.py"},
		},
		"FastAPI": {with(fastAPI, "uv.lock", ""), []string{"FROM python:3.11\n", "uv export", "uvicorn 'app.main:api' "}},
		"Flask": {
			folderOf{"requirements.txt": "-r deps/base.txt", "deps/base.txt": "Flask\ngunicorn", "flaskr/__init__.py": "def create_app():"},
			[]string{"COPY deps/base.txt", "'flaskr:create_app()'", "!install gunicorn"},
		},
		"volumes": {
			folderOf{
				"requirements.txt": "flask", "app.py": "app = Flask()", "fly.toml": "[mounts]\ndestination = '/data'",
				"compose.skep.yaml": "services: {web: {volumes: ['up:/app/up', './app.py:/app/own.py']}}\nvolumes: {up: {}}",
			},
			[]string{"WORKDIR /app/up\nWORKDIR /data\nWORKDIR /app\n", "!own.py"},
		},
		"a package in src": {
			folderOf{"requirements.txt": "flask", "src/blog/__init__.py": "def create_app(config=None):", "tests/__init__.py": ""},
			[]string{"'blog:create_app()'"},
		},
		"a package's wsgi.py": {
			folderOf{"requirements.txt": "flask", "blog/__init__.py": "def create_app(config):", "blog/wsgi.py": "app = create_app(Live)"},
			[]string{"'blog.wsgi:app'"},
		},
		"Go":                 {goProject, []string{"FROM golang:1.23 ", "-o /out/server ./cmd/api\n", "EXPOSE 4000"}},
		"Go with a Procfile": {with(goProject, "Procfile", "web: bin/api"), []string{"-o /out/ ./cmd/api ./cmd/seed"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newImplied(t, c.project).read()
			text := s.stack.Services[0].Build.Inline
			s.has(s.notes+"\n"+text, c.want...)

			parsed, err := parser.Parse(strings.NewReader(text))
			if err == nil {
				_, _, err = instructions.Parse(parsed.AST, nil)
			}
			equal(t, "the error of BuildKit's parser", err, nil)
		})
	}
}

func TestMigrationsRunOrAreAskedFor(t *testing.T) {
	drizzle := node(`"start": "a"`, `"drizzle-kit": "1"`, "drizzle.config.ts", "")
	prisma := node(`"start": "a"`, `"prisma": "7"`, "prisma/schema.prisma", `provider = "sqlite"`)

	for name, c := range map[string]struct {
		project folderOf
		want    []string
	}{
		"Drizzle": {with(drizzle, "drizzle/meta/_journal.json", ""), []string{"migration: drizzle-kit migrate", "!no migrations"}},
		"Drizzle's out": {
			with(drizzle, "drizzle.config.ts", "out: './src/db/migrations/',", "src/db/migrations/a/migration.sql", ""),
			[]string{"migration: drizzle-kit migrate"},
		},
		"Drizzle without": {with(drizzle, "drizzle/schema.ts", ""), []string{"no migrations in drizzle,", "npx drizzle-kit generate", "!migration:"}},
		"a Procfile":      {with(drizzle, "Procfile", "release: drizzle-kit push"), []string{"!migration"}},
		"Prisma":          {with(prisma, "prisma/migrations/a/migration.sql", ""), []string{"migration: prisma migrate deploy"}},
		"Prisma without":  {prisma, []string{"npx prisma migrate dev", "!migration:"}},
		"MongoDB":         {with(prisma, "prisma/schema.prisma", `provider = "mongodb"`), []string{"!migration"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newImplied(t, c.project).read()
			s.has(s.notes, c.want...)
		})
	}
}

func TestAnUnclearProjectIsRefusedWithItsFiles(t *testing.T) {
	for want, project := range map[string]folderOf{
		"package-lock.json and yarn.lock":        with(vite, "yarn.lock", ""),
		"requirements.txt and package.json":      with(vite, "requirements.txt", ""),
		"composer.json means PHP":                with(vite, "composer.json", ""),
		"package.json has Vite and express":      node(`"build": "b"`, `"vite": "7", "express": "5"`, "index.html", ""),
		"package.json has no start script":       node(`"build": "b"`, ``),
		"package.json: invalid character":        {"package.json": `{"a": 1,}`},
		"needs the workspace above":              node(`"start": "a"`, `"ui": "workspace:*"`),
		"use @sveltejs/adapter-node":             node(``, `"@sveltejs/kit": "2"`, "svelte.config.js", "adapter-vercel"),
		`.nvmrc: "20;id" is no version`:          with(express, ".nvmrc", "20;id"),
		".nvmrc: it is not in UTF-8":             with(express, ".nvmrc", "2\x000\x00"),
		"a.py and b.py each have an application": {"requirements.txt": "flask", "a.py": "app = Flask(a)", "b.py": "app = Flask(b)"},
		"several programs (cmd/a, cmd/b)":        {"go.mod": "module m", "cmd/a/a.go": "package main", "cmd/b/b.go": "package main"},
		"Procfile: line 2 names A":               with(express, "Procfile", "a: x\nA: y"),
		"Procfile: line 1 must have":             with(express, "Procfile", "web run"),
		"no Dockerfile, and none of":             {"README": ""},
	} {
		if err := newImplied(t, project).try(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestABuildGetsPublicValuesAsArgumentsAndOthersAsSecrets(t *testing.T) {
	s := newImplied(t, node(`"build": "next build"`, `"next": "16"`, ".npmrc", "_authToken=${NPM_TOKEN}"))
	s.store("NEXT_PUBLIC_API=a", "NPM_TOKEN=t", "KEY=first").read()

	build := s.service("web").Build
	install, rest, _ := strings.Cut(build.Inline, "npm install")
	s.has(install, "id=NPM_TOKEN", "!KEY", "!ARG")
	s.has(rest, "ARG NEXT_PUBLIC_API", "id=KEY,env=KEY", "!ARG KEY")
	s.has(fmt.Sprint(build.Args), "NEXT_PUBLIC_API=a", "!first")

	usage := revision.UsageOf(s.goLive())
	equal(t, "needs a deploy", []bool{usage.IsStale("NEXT_PUBLIC_API", "a"), usage.IsStale("NEXT_PUBLIC_NEW", "b"), usage.IsFixed("KEY")},
		[]bool{false, true, false})

	if s.store("KEY=second").read(); slices.Equal(s.service("web").Build.Args, build.Args) {
		t.Error("a changed secret does not repeat the build")
	}
}

func TestAllValuesOfAStaticSiteNeedADeploy(t *testing.T) {
	usage := revision.UsageOf(newImplied(t, vite).store("CMS_TOKEN=a").read().goLive())

	equal(t, "stale", []bool{usage.IsStale("CMS_TOKEN", "a"), usage.IsStale("CMS_TOKEN", "b")}, []bool{false, true})
}

func TestAGeneratedDockerfileStaysUntilItsInputsChange(t *testing.T) {
	for name, change := range map[string]func(*impliedStack){
		"a file":     func(s *impliedStack) { s.write("package.json", `{"scripts": {"start": "other"}}`) },
		"a new file": func(s *impliedStack) { s.write(".nvmrc", "20") },
		"a variable": func(s *impliedStack) { s.store("A=b") },
	} {
		s := newImplied(t, express).read()
		const earlier = "FROM earlier\nEXPOSE 81\n"
		s.goLive().Recipe.Dockerfile = earlier

		s.write("routes.js", "a changed line")
		equal(t, "the kept text", s.read().service("web").Build.Inline, earlier)

		change(s)
		equal(t, "kept after "+name, s.read().service("web").Build.Inline == earlier, false)
	}
}

func TestAGeneratedDockerfileGetsWhatACommitWouldHave(t *testing.T) {
	s := newImplied(t, with(express, ".gitignore", "*.db\n/dist/\n", "dist/a", "", "data/[id].db", "", "data/a", "", "seed.db", ""))
	s.has(fmt.Sprint(s.read().service("web").Build.Excludes()), "**/*.db dist ", "**/node_modules")

	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("git is not installed")
	}
	equal(t, "git", exec.Command("sh", "-c", "git init -q && git add -f seed.db").Run(), nil)
	s.has(fmt.Sprint(s.read().service("web").Build.Excludes()), "data/[[]id].db dist ", "!seed.db")
}

func TestAPackageThatNeedsOthersOfItsWorkspaceIsRefused(t *testing.T) {
	for dependency, refused := range map[string]bool{"@club/ui": true, "hono": false} {
		dir := files(t, folderOf{
			"package.json":             `{"workspaces": ["apps/*", "./packages/*"]}`,
			"packages/ui/package.json": `{"name": "@club/ui"}`,
			"apps/page/package.json":   `{"scripts": {"start": "a"}, "dependencies": {"` + dependency + `": "*"}}`,
		})

		_, err := Load(t.Context(), "app", compose.Source{Files: []string{dir + "/apps/page/package.json"}})
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "needs the workspace above") {
			t.Errorf("with %s: %v", dependency, err)
		}
	}
}

func TestTheNameOfAnotherClientsVariableMayBeInAGeneratedDockerfile(t *testing.T) {
	s := newImplied(t, node(`"build": "a", "start": "b"`, ""))
	s.src.Stored.Variables, s.src.Stored.Foreign = map[string]string{"TOKEN": "a"}, map[string]string{"TOKEN": "stack:app"}

	s.has(s.read().stack.Recipe.Dockerfile, "id=TOKEN")
}
