package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// expressDockerfile is what a careful user writes for the project that express-generator makes. The program
// has no handler for SIGTERM, so as the first process it would delay each deploy.
const expressDockerfile = `FROM node:lts
ENV NODE_ENV=production PORT=3000
WORKDIR /app
COPY package.json package-lock.json ./
RUN --mount=type=cache,target=/root/.npm npm ci
COPY . .
USER node
EXPOSE 3000
STOPSIGNAL SIGKILL
CMD ["node", "bin/www"]
`

// viteDockerfile is the same for create-vite.
const viteDockerfile = `FROM node:lts AS build
WORKDIR /app
COPY package.json package-lock.json ./
RUN --mount=type=cache,target=/root/.npm npm ci
COPY . .
RUN npm run build

FROM nginx:stable
COPY --from=build /app/dist /usr/share/nginx/html
EXPOSE 80
`

// generatedProject is a project of scripts/generate-projects.sh. page is the file that gets a new line, and line
// is its format for a number.
type generatedProject struct{ name, page, line, dockerfile string }

var generatedProjects = []generatedProject{
	{"express", "views/index.pug", "  p %s", expressDockerfile},
	{"vite", "index.html", "<!-- %s -->", viteDockerfile},
}

// generatedDockerfiles measures the deploy of a changed line without a Dockerfile, beside one with a good Dockerfile.
func generatedDockerfiles(ctx context.Context, b *bench) error {
	dir, err := os.MkdirTemp("", "skep-bench-projects-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	b.peer = nil
	if err := projectHost(ctx, b); err != nil {
		return err
	}

	for _, p := range generatedProjects {
		if err := p.changeLines(ctx, b, dir); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}

	return nil
}

// projectHost makes a host with a gateway, the stand-ins for the base images, and the mirror that they use.
func projectHost(ctx context.Context, b *bench) error {
	if err := b.swarms(ctx, 1, 1); err != nil {
		return err
	}
	s, h := b.ours, b.ours.hosts[0]

	for _, image := range []string{"official-node.tar", "official-nginx.tar"} {
		if _, err := s.runCLI(ctx, h, "load", "-i", filepath.Join(b.work, "..", "images", image)); err != nil {
			return err
		}
	}
	if _, err := s.runCLI(ctx, h, "gateway", "enable", "--no-acme", "--domain", "apps.test"); err != nil {
		return err
	}

	const start = `ip address add 192.0.2.88/32 dev lo && { setsid "$0/mirror" 192.0.2.88:8088 "$0/packages" >/dev/null 2>&1 & }`
	_, err := h.inside("sh", "-c", start, filepath.Join(b.work, "..", "projects"))
	return err
}

// changeLines deploys two copies of the project in turns. One of them has the Dockerfile.
func (p generatedProject) changeLines(ctx context.Context, b *bench, dir string) error {
	generated, written := filepath.Join(dir, p.name), filepath.Join(dir, p.name+"-written")
	source := os.DirFS(filepath.Join(b.work, "..", "projects", p.name))
	if err := cmp.Or(os.CopyFS(generated, source), os.CopyFS(written, source), write(written, "Dockerfile", p.dockerfile)); err != nil {
		return err
	}

	figures := map[string]*side{generated: b.ours, written: {name: "Dockerfile:"}}
	turns := []string{generated, written}
	for run := range b.m.runs + 1 {
		for _, folder := range turns {
			took, installs, err := p.deployChange(ctx, b, folder)
			if err != nil {
				return err
			}

			// The first deploy must install, or else the output no longer shows it.
			if run == 0 && folder == generated && installs == 0 {
				return fmt.Errorf("the first deploy has not printed %q", npmInstalled)
			}
			if run > 0 {
				b.record(figures[folder], "changed-line-"+p.name, "s", took.Seconds())
				b.recordWorst(figures[folder], "installs-"+p.name, "times", float64(installs))
			}
		}
		turns[0], turns[1] = turns[1], turns[0]
	}

	return nil
}

// npmInstalled is in the last line of an install by npm.
const npmInstalled = " packages in "

// deployChange adds a line to the page and deploys. It returns the time of the command, and how often npm has installed.
func (p generatedProject) deployChange(ctx context.Context, b *bench, folder string) (time.Duration, int, error) {
	s := b.ours
	if _, err := s.run(ctx, "sh", "-c", `printf "$1\n" "$(date +%N)" >>"$0"`, filepath.Join(folder, p.page), p.line); err != nil {
		return 0, 0, err
	}
	if err := b.waitIdle(ctx); err != nil {
		return 0, 0, err
	}

	began := time.Now()
	out, err := s.runIn(ctx, folder, "-H", "unix://"+s.hosts[0].m.Socket(), "stack", "deploy", filepath.Base(folder))
	return time.Since(began), strings.Count(out, npmInstalled), err
}

// runIn runs the side's client in a folder, and returns both of its outputs.
func (s *side) runIn(ctx context.Context, folder string, args ...string) (string, error) {
	return s.run(ctx, "sh", append([]string{"-c", `cd "$0" && exec "$@" 2>&1`, folder, s.cli}, args...)...)
}

// recognition measures stack config in a repository of 100,000 files, beside one of 100.
func recognition(ctx context.Context, b *bench) error {
	dir, err := os.MkdirTemp("", "skep-bench-recognition-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	b.peer = nil
	sizes := []struct {
		files   int
		figures *side
	}{{100, &side{name: "100 files:"}}, {100_000, b.ours}}

	for _, size := range sizes {
		if err := b.ours.fillRepository(ctx, filepath.Join(dir, fmt.Sprint(size.files)), size.files); err != nil {
			return err
		}
	}

	for _, kind := range recognisedKinds {
		for range b.m.runs {
			for _, size := range sizes {
				took, err := kind.recognise(ctx, b.ours, filepath.Join(dir, fmt.Sprint(size.files)))
				if err != nil {
					return fmt.Errorf("%s: %w", kind.name, err)
				}
				b.record(size.figures, "recognition-"+kind.name, "s", took.Seconds())
			}
		}
	}

	return nil
}

// fillRepository makes a repository with n files in git's index, a hundred in each folder, and an ignored .env.
func (s *side) fillRepository(ctx context.Context, dir string, n int) error {
	for i := range n {
		folder := filepath.Join(dir, fmt.Sprint("part", i/10_000), fmt.Sprint("module", i/100))
		if err := write(folder, fmt.Sprint(i, []string{".js", ".py", ".go", ".html"}[i%4]), "package module\n"); err != nil {
			return err
		}
	}

	_, err := s.run(ctx, "sh", "-ec", `cd "$0"; echo MODE=test >.env; echo .env >.gitignore; git init -q; git add .`, dir)
	return err
}

// projectKind has the files by which a kind of project is recognised.
type projectKind struct {
	name  string
	files map[string]string
}

var recognisedKinds = []projectKind{
	{"node", map[string]string{"package.json": `{"scripts": {"start": "node server.js"}}`, "server.js": ""}},
	{"static", map[string]string{"index.html": "<p>Hello"}},
	{"python", map[string]string{"requirements.txt": "flask\n", "app.py": "from flask import Flask\napp = Flask(__name__)\n"}},
	{"go", map[string]string{"go.mod": "module example.com/app\ngo 1.27\n", "cmd/app/main.go": "package main\nfunc main() {}\n"}},
}

// recognise adds the files of the kind to a repository for one stack config, and returns the time of that.
func (k projectKind) recognise(ctx context.Context, s *side, dir string) (time.Duration, error) {
	for name, text := range k.files {
		path := filepath.Join(dir, name)
		if err := write(filepath.Dir(path), filepath.Base(path), text); err != nil {
			return 0, err
		}
		defer os.Remove(path)
	}

	began := time.Now()
	_, err := s.runIn(ctx, dir, "stack", "config")
	return time.Since(began), err
}
