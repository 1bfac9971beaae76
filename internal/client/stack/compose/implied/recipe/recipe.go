// Package recipe generates the Dockerfile of a project that has none. It only reads files, and runs nothing of the project.
package recipe

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/implied/folder"
	"github.com/skep-dev/skep/internal/client/stack/compose/implied/framework"
	"github.com/skep-dev/skep/internal/errs"
)

// ValuesArg is the build argument with a checksum of the secrets. A changed secret alone would not repeat a cached step.
const ValuesArg = "SKEP_VALUES"

// ErrNoProject means that a folder has nothing that Generate recognises.
var ErrNoProject = errors.New("the folder has no project")

// Options are the inputs of a recipe besides the project's files.
type Options struct {
	// Manifest is the file that the user has named, such as package.json, or "".
	Manifest string
	// Web means that a Procfile starts the site, and Workers that it starts something else.
	Web, Workers bool
	// Variables has the sorted names of those that the build can get.
	Variables []string
	// Volumes are the paths at which the user mounts volumes.
	Volumes []string
}

// kind is a language, or static files.
type kind struct {
	name      string
	manifests []string
	write     func(*generator) error
}

var kinds = []kind{
	{"Go", []string{"go.mod"}, writeGo},
	{"Python", []string{"requirements.txt", "pyproject.toml"}, writePython},
	{"Node", []string{"package.json"}, writeNode},
	{"static files", []string{"index.html", "public/index.html"}, writeStatic},
}

// unsupported has the advice for the manifests of other languages. Such a project often has a package.json too.
var unsupported = [][2]string{
	{"Gemfile", "Ruby: add a Dockerfile, as 'rails new' does"},
	{"composer.json", "PHP: add a Dockerfile"},
	{"index.php", "PHP: add a Dockerfile"},
	{"mix.exs", "Elixir: add a Dockerfile, as 'mix phx.gen.release --docker' does"},
	{"Cargo.toml", "Rust: add a Dockerfile"},
	{"pom.xml", "Java: add a Dockerfile"},
	{"build.gradle", "Java: add a Dockerfile"},
	{"build.gradle.kts", "Kotlin or Java: add a Dockerfile"},
	{"deno.json", "Deno: add a Dockerfile"},
}

// IsManifest reports whether a file with this name describes a kind of project that Generate knows.
func IsManifest(name string) bool {
	return slices.ContainsFunc(kinds, func(k kind) bool { return slices.Contains(k.manifests, name) })
}

// Manifest returns a file in a folder for which IsManifest is true, or "".
func Manifest(dir string) (name string) {
	for _, k := range kinds {
		name = cmp.Or(name, folder.New(dir).First(k.manifests...))
	}

	return name
}

// Generate returns the recipe for a folder. That is kept, which may be nil, if none of its inputs has changed.
func Generate(dir string, o Options, kept *compose.Recipe) (*compose.Recipe, error) {
	f := folder.New(dir)
	options := folder.Sum(fmt.Sprint(o))
	if kept != nil && kept.Options == options && f.Unchanged(kept.Inputs) {
		return kept, nil
	}

	g := &generator{Project: framework.NewProject(f), Options: o}
	k, err := g.kind()
	if err == nil {
		g.frameworks = g.Frameworks()
		err = k.write(g)
	}
	if err = cmp.Or(f.Err(), err); err != nil {
		return nil, err
	}

	g.lines = append(g.lines, volumeLines(g.lines, o.Volumes)...)

	recipe := g.recipe
	recipe.Dockerfile, recipe.Inputs, recipe.Options = g.dockerfile(), f.Inputs(), options

	return &recipe, nil
}

// generator writes one Dockerfile.
type generator struct {
	*framework.Project
	Options
	frameworks []framework.Found

	recipe compose.Recipe
	lines  []string
}

// kind returns the only kind that fits the project.
func (g *generator) kind() (kind, error) {
	if g.Manifest != "" {
		return kinds[slices.IndexFunc(kinds, func(k kind) bool { return slices.Contains(k.manifests, g.Manifest) })], nil
	}

	for _, other := range unsupported {
		if g.Has(other[0]) {
			return kind{}, errs.Invalidf("skep builds Node, Python, Go and static sites without a Dockerfile, but %s means %s", other[0], other[1])
		}
	}

	var found []kind
	var files []string
	for _, k := range kinds {
		manifest := g.First(k.manifests...)
		isLast := k.name == kinds[len(kinds)-1].name // other projects have pages too
		if manifest != "" && !(isLast && len(found) > 0) && !(manifest == "package.json" && g.onlyHasTools()) {
			found, files = append(found, k), append(files, manifest)
		}
	}

	switch {
	case len(found) == 0 && g.Has("Pipfile"):
		return kind{}, errs.Invalidf("Pipfile is not read: run 'pipenv requirements >requirements.txt', or add a Dockerfile")
	case len(found) == 0 && g.Has("package.json"):
		return kinds[2], nil // it says what is missing
	case len(found) == 0:
		return kind{}, ErrNoProject
	case len(found) > 1:
		return kind{}, errs.Invalidf("the folder has %s, so it is not clear what to build: add a Dockerfile, or name one of these files "+
			"with -c, or with --path for a stack that follows git", strings.Join(files, " and "))
	}

	return found[0], nil
}

// explain adds a line to the evidence.
func (g *generator) explain(choice, format string, args ...any) {
	g.recipe.Evidence = append(g.recipe.Evidence, choice+": "+fmt.Sprintf(format, args...))
}

func (g *generator) line(format string, args ...any) {
	g.lines = append(g.lines, fmt.Sprintf(format, args...))
}

func (g *generator) dockerfile() string {
	var header []string
	for _, line := range append([]string{"Generated by skep."}, g.recipe.Evidence...) {
		header = append(header, "# "+strings.Join(strings.Fields(line), " "))
	}
	if g.recipe.Release != "" {
		header = append(header, "# If you save this file, put this line into a Procfile:", "#   release: "+g.recipe.Release)
	}

	return strings.Join(slices.Concat(header, g.lines), "\n") + "\n"
}

// mainFramework returns the first framework of a language that says how it runs, or a zero one. It also takes the migration
// of any framework of that language.
func (g *generator) mainFramework(language string) (main framework.Found) {
	for _, f := range g.frameworks {
		if f.Sign.Files == framework.DjangoSettings && language == "python:" {
			main = f
		} else if !strings.HasPrefix(f.Sign.Package, language) {
			continue
		}

		g.recipe.Release = cmp.Or(g.recipe.Release, f.Release)
		if main.Name == "" && f.Start+f.Site+f.Refusal != "" {
			main = f
		}
	}

	return main
}

// secrets returns the flags that give variables to a step. They stay out of the image.
func secrets(names []string) (flags string) {
	for _, name := range names {
		flags += "--mount=type=secret,id=" + name + ",env=" + name + " \\\n    "
	}

	return flags
}

// secretsIn returns secrets for the variables to which files refer, such as the token of a private registry.
func (g *generator) secretsIn(files ...string) string {
	return secrets(slices.DeleteFunc(slices.Clone(g.Variables), func(name string) bool {
		return !slices.ContainsFunc(files, func(file string) bool { return strings.Contains(g.Text(file), "${"+name+"}") })
	}))
}

// build writes the step that runs the project's own code, with all variables. Those with a public prefix are arguments.
func (g *generator) build(flags, command string, public []string) {
	var private []string
	for _, name := range g.Variables {
		if slices.ContainsFunc(public, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) {
			g.line("ARG %s", name)
		} else {
			private = append(private, name)
		}
	}

	if len(private) > 0 {
		g.line("ARG %s", ValuesArg)
	}
	g.line("RUN %s%s%s", flags, secrets(private), command)
}

// createUploads creates the folders that become volumes, which then belong to the program's user.
func (g *generator) createUploads() {
	for _, f := range g.frameworks {
		for _, d := range f.Data {
			if !d.File {
				g.line("RUN mkdir -p %s", path.Join("/app", d.Path))
			}
		}
	}
}

var volumePath = regexp.MustCompile(`^/[\w./-]+$`)

// volumeLines returns the lines that create the folders of volumes, to which the program could not write otherwise. A new
// volume gets the owner of its folder, and WORKDIR creates that for the present user.
func volumeLines(before, volumes []string) (lines []string) {
	var workDir string
	for _, line := range before {
		if strings.HasPrefix(line, "FROM ") {
			workDir = ""
		} else if strings.HasPrefix(line, "WORKDIR ") {
			workDir = line
		}
	}

	for _, dir := range volumes {
		if volumePath.MatchString(dir) {
			lines = append(lines, "WORKDIR "+dir)
		}
	}
	if workDir == "" || lines == nil { // a static site has no folder, and writes nothing
		return nil
	}

	return slices.Concat([]string{"# The folders of volumes must belong to the user."}, lines, []string{workDir})
}

// serve writes the port and the command. Without a command, only the lines of a Procfile run.
func (g *generator) serve(port int, command string) {
	if g.Workers && !g.Web {
		return
	}

	g.line("ENV PORT=%d", port)
	g.line("EXPOSE %d", port)
	if command != "" {
		g.line("CMD %s", list("sh", "-c", command))
	}
}

// needsCommand reports whether nothing runs unless the recipe finds a command.
func (g *generator) needsCommand() bool { return !g.Web && !g.Workers }

// list returns the arguments of an instruction in JSON, in which no text of the project can end the instruction.
func list(words ...string) string {
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(words) // strings can always be encoded

	return strings.TrimSpace(text.String())
}

// literalPort returns the port that the source of a program names, unless it reads PORT. Otherwise it returns usual.
func (g *generator) literalPort(file string, pattern *regexp.Regexp, usual int) int {
	text := g.Text(file)
	m := pattern.FindStringSubmatch(text)
	if m == nil || regexp.MustCompile(`["'.]PORT\b`).MatchString(text) {
		return usual
	}

	port := usual
	_, _ = fmt.Sscan(m[1], &port) // the pattern has digits
	g.explain(fmt.Sprint("port ", port), "%s has %s", file, m[0])

	return port
}
