// Package framework recognises the frameworks of a project. Its table says where each keeps data, which variables it
// needs, and how it is built, migrated and started.
package framework

import (
	"path"
	"regexp"
	"strings"

	"github.com/skep-dev/skep/internal/client/stack/compose/implied/folder"
)

// Framework is a row of the table.
type Framework struct {
	Name string
	// Sign recognises it. Of the rows with the same Name, the first that fits counts.
	Sign Sign

	Data      []Data
	Variables []Variable

	// The other fields are for generated Dockerfiles.

	// Start is the command of its server. Site is the folder with the result of its build, if that needs no server.
	Start, Site string
	// SinglePage means that the site's index.html answers all paths without a file.
	SinglePage bool
	// Prepare runs before the project's own build, and BuildEnv is set for both.
	Prepare, BuildEnv string
	Extra             ExtraPackage
	// Release is the command that applies its Migrations.
	Release    string
	Migrations Migrations
	// Refusal says why it cannot run on a server, and what to do.
	Refusal string
}

// ExtraPackage is an npm package that a framework would otherwise install in each build. Name may be empty.
type ExtraPackage struct {
	If   Sign
	Name string
}

// Migrations says where a framework has the files that create its tables. If it is zero, Release always applies.
type Migrations struct {
	// Folder is the usual one. The group in the pattern of Setting replaces it.
	Folder  string
	Setting Sign
	// Generate is the command that writes them.
	Generate string
	// NeededIf fits unless the database does without them.
	NeededIf Sign
}

// Sign is evidence in a project. All of its parts must fit, so the zero Sign always does.
type Sign struct {
	// Package is a dependency, as npm:NAME or python:NAME.
	Package string
	// Files has names with spaces between them, or DjangoSettings. One of them must exist, and match Pattern if that is set.
	Files, Pattern string
}

// DjangoSettings stands for the files of a Django project's settings.
const DjangoSettings = "<settings>"

// Data is a path that a framework writes data to.
type Data struct {
	If Sign
	// Path is relative to the project, and may have $1 for a group of If.Pattern.
	Path string
	// File means a database beside the code. Uploads means a folder that the application may never use.
	File, Uploads bool
	// Unless has variables that move the data elsewhere, if Reads fits.
	Unless []string
	Reads  Sign
}

// Variable is a variable that a framework needs. It has no effect if the user sets it.
type Variable struct {
	If Sign
	// Name may have $1 for a group of If.Pattern.
	Name string
	// Value may refer to ${SKEP_HOST}, to ${APP} for the project's path in the image, and to ${DATABASE_URL} for that of an
	// added database. It is not set if one of these is unknown.
	Value string
	// Generate means that a new stack gets a random value. Ask says how the user gets the value that it must store.
	Generate bool
	Ask      string
	// Unless is a variable that makes it needless. ForRecipe means that only a generated Dockerfile makes use of it.
	Unless    string
	ForRecipe bool
}

// Found is a framework of a project. It has only the Data and Variables whose signs fit, with their groups filled in.
type Found struct {
	Framework
	// Evidence says how it was recognised.
	Evidence string
	// LacksMigrations means that it needs migrations, but Migrations.Folder has none. Release is then empty.
	LacksMigrations bool
}

// Project is a folder with what was read of its dependencies.
type Project struct {
	*folder.Folder
	packages map[string]string // the file that names each, by Sign.Package
}

// NewProject reads the dependencies of a folder.
func NewProject(f *folder.Folder) *Project {
	p := &Project{Folder: f, packages: map[string]string{}}
	p.readNodePackages()
	p.readPythonPackages()

	return p
}

// Depends reports whether the project has a Sign.Package.
func (p *Project) Depends(name string) bool { return p.packages[name] != "" }

// Frameworks returns the frameworks of the project, in the order of the table.
func (p *Project) Frameworks() (all []Found) {
	seen := map[string]bool{}
	for _, row := range table {
		if seen[row.Name] {
			continue
		}

		if m := p.match(row.Sign); m != nil {
			seen[row.Name] = true
			found := Found{Framework: p.narrow(row), Evidence: m.evidence}
			p.findMigrations(&found)
			all = append(all, found)
		}
	}

	return all
}

// findMigrations sets the folder of a framework's migrations, and removes its Release if there are none.
func (p *Project) findMigrations(f *Found) {
	migrations := &f.Migrations
	if m := p.match(migrations.Setting); m != nil && m.group != "" {
		migrations.Folder = path.Clean(m.group)
	}

	if migrations.Folder != "" && !p.hasMigrations(migrations.Folder) {
		f.Release = ""
		f.LacksMigrations = p.match(migrations.NeededIf) != nil
	}
}

// hasMigrations reports whether a folder has the index of Drizzle or Prisma, or a migration in a folder of its own.
func (p *Project) hasMigrations(dir string) bool {
	return p.First(dir+"/meta/_journal.json", dir+"/migration_lock.toml") != "" || len(p.Glob(dir+"/*/migration.sql")) > 0
}

// narrow returns a row with the Data, Variables and Extra that apply.
func (p *Project) narrow(row Framework) Framework {
	found := row
	found.Data, found.Variables = nil, nil
	if p.match(row.Extra.If) == nil {
		found.Extra = ExtraPackage{}
	}

	for _, d := range row.Data {
		m := p.match(d.If)
		if m == nil {
			continue
		}

		d.Path = path.Join(m.base, m.fill(d.Path))
		if p.match(d.Reads) == nil {
			d.Unless = nil
		}
		found.Data = append(found.Data, d)
	}

	for _, v := range row.Variables {
		if m := p.match(v.If); m != nil {
			v.Name = m.fill(v.Name)
			found.Variables = append(found.Variables, v)
		}
	}

	return found
}

// match is a Sign that fits.
type match struct {
	evidence string
	group    string // the first of the pattern
	base     string // the folder to which paths in the file are relative, or "" for the project's
}

func (m *match) fill(text string) string { return strings.ReplaceAll(text, "$1", m.group) }

var comment = regexp.MustCompile(`(?m)^\s*(#|//).*$`)

// match returns nil unless a sign fits.
func (p *Project) match(s Sign) *match {
	m := &match{}
	if s.Package != "" {
		if !p.Depends(s.Package) {
			return nil
		}
		_, name, _ := strings.Cut(s.Package, ":")
		m.evidence = p.packages[s.Package] + " has " + name
	}
	if s.Files == "" {
		return m
	}

	files := strings.Fields(s.Files)
	if s.Files == DjangoSettings {
		django := p.Django()
		files, m.base = django.SettingsFiles, django.Dir
	}

	for _, file := range files {
		if !p.Has(file) {
			continue
		}

		groups := []string{""}
		if s.Pattern != "" {
			groups = regexp.MustCompile(s.Pattern).FindStringSubmatch(comment.ReplaceAllString(p.Text(file), ""))
		}
		if groups == nil {
			continue
		}

		m.group = groups[min(1, len(groups)-1)]
		m.evidence = strings.TrimPrefix(m.evidence+", and "+describe(file, groups[0]), ", and ")
		return m
	}

	return nil
}

// describe says that a file exists, or that it has a text.
func describe(file, text string) string {
	if text == "" {
		return "there is " + file
	}

	return file + " has " + strings.Join(strings.Fields(text), " ")
}
