package recipe

import (
	"go/parser"
	"go/token"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"

	"github.com/skep-dev/skep/internal/errs"
)

var (
	goRelease = regexp.MustCompile(`\d+\.\d+`)
	goPort    = regexp.MustCompile(`"(?:0\.0\.0\.0)?:(\d{2,5})"`)
	plainPath = regexp.MustCompile(`^[\w./-]+$`)
)

func writeGo(g *generator) error {
	tag, err := g.goTag()
	if err != nil {
		return err
	}

	mains := g.mainPackages()
	dirs := slices.Sorted(maps.Keys(mains))
	if len(dirs) == 0 {
		return errs.Invalidf("there is go.mod, but no package main in this folder or below cmd: add a Dockerfile")
	}

	output, command, port := "/out/", "", 8080
	if g.needsCommand() {
		dir, err := serverAmong(dirs)
		if err != nil {
			return err
		}

		g.explain("command", "%s has package main", mains[dir])
		dirs, output, command = []string{dir}, "/out/server", "server"
		port = g.literalPort(mains[dir], goPort, port)
	}

	// The build has a C compiler and the result has glibc, so packages with cgo work.
	g.line("FROM golang:%s AS build", tag)
	g.line("WORKDIR /src")
	g.line("COPY . .")
	g.line("RUN --mount=type=cache,id=go-modules,target=/go/pkg/mod --mount=type=cache,id=go-build,target=/root/.cache/go-build \\\n"+
		"    GOTOOLCHAIN=auto go build -trimpath -o %s ./%s", output, strings.Join(dirs, " ./"))

	g.line("\nFROM debian:stable-slim")
	g.line("COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/")
	g.line("RUN useradd --create-home --uid 1000 app && install -d -o app -g app /app")
	g.line("WORKDIR /app")
	g.line("COPY --chown=app:app . .")
	g.line("COPY --from=build /out/ bin/")
	g.line("USER app")
	g.line("ENV PATH=/app/bin:$PATH")
	g.serve(port, command)

	return nil
}

// goTag returns the release of Go that go.mod asks for.
func (g *generator) goTag() (string, error) {
	file, err := modfile.Parse("go.mod", []byte(g.Text("go.mod")), nil)
	if err != nil {
		return "", errs.Invalidf("%v", err)
	}

	version := ""
	if file.Go != nil {
		version = file.Go.Version
	}
	if file.Toolchain != nil && goRelease.MatchString(file.Toolchain.Name) {
		version = file.Toolchain.Name
	}

	tag := goRelease.FindString(version)
	if tag == "" {
		g.explain("Go 1", "go.mod names no version")
		return "1", nil
	}

	g.explain("Go "+tag, "go.mod has %s", version)
	return tag, nil
}

// mainPackages returns the folders that have a package main, each with one of its files.
func (g *generator) mainPackages() map[string]string {
	mains, seen := map[string]string{}, map[string]bool{}
	for _, pattern := range []string{"main.go", "*.go", "cmd/main.go", "cmd/*.go", "cmd/*/main.go", "cmd/*/*.go"} {
		if path.Dir(pattern) == "." && seen["."] { // the project's folder may be large
			continue
		}

		for _, file := range g.Glob(pattern) {
			dir := path.Dir(file)
			if seen[dir] || strings.HasSuffix(file, "_test.go") || !plainPath.MatchString(file) {
				continue
			}

			head := g.Head(file)
			parsed, err := parser.ParseFile(token.NewFileSet(), file, head, parser.PackageClauseOnly)
			if err != nil || strings.Contains(head, "//go:build") { // such as a generator
				continue
			}

			seen[dir] = true
			if parsed.Name.Name == "main" {
				mains[dir] = file
			}
		}
	}

	return mains
}

// serverAmong returns the one of several programs that is the site.
func serverAmong(dirs []string) (string, error) {
	servers := slices.DeleteFunc(slices.Clone(dirs), func(dir string) bool {
		return len(dirs) > 1 && !slices.Contains([]string{".", "server", "web", "api", "app"}, path.Base(dir))
	})
	if len(servers) != 1 {
		return "", errs.Invalidf("the module has several programs (%s), so it is not clear which is the site: "+
			"add a Procfile with a line such as 'web: %s'", strings.Join(dirs, ", "), path.Base(dirs[len(dirs)-1]))
	}

	return servers[0], nil
}
