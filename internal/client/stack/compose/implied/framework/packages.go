package framework

import (
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// maxRequirementFiles limits the files that requirements.txt includes.
const maxRequirementFiles = 20

// PackageJSON is what skep reads of package.json.
type PackageJSON struct {
	Main, PackageManager          string
	Scripts                       map[string]string
	Dependencies, DevDependencies map[string]string
	Engines, Workspaces           any // both have several forms
}

// PackageJSON returns package.json, which is zero if it is missing.
func (p *Project) PackageJSON() (manifest PackageJSON) {
	p.JSON("package.json", &manifest)
	return manifest
}

func (p *Project) readNodePackages() {
	manifest := p.PackageJSON()
	for _, all := range []map[string]string{manifest.Dependencies, manifest.DevDependencies} {
		for name := range all {
			p.packages["npm:"+name] = "package.json"
		}
	}
}

// Pyproject is what skep reads of pyproject.toml.
type Pyproject struct {
	Project struct {
		RequiresPython string `toml:"requires-python"`
		Dependencies   []string
		Scripts        map[string]string
	}
	Tool struct {
		Poetry struct{ Dependencies map[string]any }
		UV     struct{ Workspace, Sources map[string]any }
	}
}

// Pyproject returns pyproject.toml, which is zero if it is missing.
func (p *Project) Pyproject() (manifest Pyproject) {
	p.TOML("pyproject.toml", &manifest)
	return manifest
}

var (
	included    = regexp.MustCompile(`(?m)^\s*(?:-[rc]\s*|--(?:requirement|constraint)[= ]\s*)([\w./-]+)`)
	requirement = regexp.MustCompile(`^\s*([A-Za-z0-9][\w.-]*)`)
)

// Requirements returns requirements.txt and the files that it includes, as far as they exist.
func (p *Project) Requirements() (files []string) {
	for queue := []string{"requirements.txt"}; len(queue) > 0 && len(files) < maxRequirementFiles; queue = queue[1:] {
		file := queue[0]
		if !filepath.IsLocal(file) || slices.Contains(files, file) || !p.Has(file) {
			continue
		}

		files = append(files, file)
		for _, m := range included.FindAllStringSubmatch(p.Text(file), -1) {
			queue = append(queue, path.Join(path.Dir(file), m[1]))
		}
	}

	return files
}

func (p *Project) readPythonPackages() {
	add := func(file string, requirements []string) {
		for _, line := range requirements {
			if m := requirement.FindStringSubmatch(line); m != nil {
				p.packages["python:"+strings.ReplaceAll(strings.ToLower(m[1]), "_", "-")] = file
			}
		}
	}

	manifest := p.Pyproject()
	add("pyproject.toml", manifest.Project.Dependencies)
	add("pyproject.toml", slices.Collect(maps.Keys(manifest.Tool.Poetry.Dependencies)))

	for _, file := range p.Requirements() {
		add(file, strings.Split(p.Text(file), "\n"))
	}
}
