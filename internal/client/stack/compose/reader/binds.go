package reader

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/interpolation"
	"github.com/compose-spec/compose-go/v2/tree"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/errs"
)

// rootedSources has the sources of mounts that were written with / or ~, by their absolute paths.
type rootedSources map[string]string

// record adds casts that record these sources, before compose-go makes all of them absolute.
func (r rootedSources) record(casts map[tree.Path]interpolation.Cast) {
	record := func(source string) {
		if strings.HasPrefix(source, "/") || strings.HasPrefix(source, "~") {
			r[absolute("", source)] = filepath.ToSlash(filepath.Clean(source))
		}
	}
	entry := tree.NewPath("services", tree.PathMatchAll, "volumes", tree.PathMatchList)
	casts[entry] = func(line string) (any, error) {
		if v, err := format.ParseVolume(line); err == nil {
			record(v.Source)
		}
		return line, nil
	}
	casts[entry.Next("source")] = func(source string) (any, error) {
		record(source)
		return source, nil
	}
}

// absolute resolves the source of a bind mount in a project's folder.
func absolute(dir, source string) string {
	if rest, found := strings.CutPrefix(source, "~"); found {
		home, _ := os.UserHomeDir()
		return filepath.Join(home, rest)
	}
	if filepath.IsAbs(source) || strings.HasPrefix(source, "/") {
		return filepath.Clean(source)
	}
	return filepath.Join(dir, source)
}

// pathName returns compose.Path.Name for the absolute source of a bind mount. dir is the project's folder, or "" if
// that is on another computer.
func (r rootedSources) pathName(dir, source string) string {
	rel, err := filepath.Rel(dir, source)
	switch written := r[source]; {
	case err != nil:
		return filepath.ToSlash(source)
	case written != "" && (written[0] == '~' || !filepath.IsLocal(rel) || dir == filepath.Dir(dir)):
		return written
	case rel == "." || !filepath.IsLocal(rel):
		return filepath.ToSlash(rel)
	}
	return "./" + filepath.ToSlash(rel) // also for ${PWD}/data
}

// paths returns the sources of all bind mounts, each after those that contain it.
func (c converter) paths(choices map[string]compose.PathMode) (out []compose.Path, err error) {
	dir := c.project.WorkingDir
	if c.pasted {
		dir = ""
	}
	bySource, inactive := map[string]*compose.Path{}, map[string]bool{}
	for name, s := range c.project.AllServices() {
		for _, v := range s.Volumes {
			if v.Type != types.VolumeTypeBind || strings.Contains(v.Source, "{{") {
				continue
			}
			source := filepath.Clean(v.Source)
			if _, active := c.project.Services[name]; !active {
				inactive[source] = true
				continue
			}
			if bySource[source] == nil {
				bySource[source] = &compose.Path{Source: source, Name: c.rooted.pathName(dir, source)}
			}
			if v.Bind == nil && bySource[source].OfProject() || v.Bind != nil && bool(v.Bind.CreateHostPath) {
				bySource[source].Create = true
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(choices)) {
		switch mode, source := choices[name], absolute(dir, name); {
		case !slices.Contains([]compose.PathMode{compose.AsFiles, compose.AsVolume, compose.AsSeed, compose.OnNode}, mode):
			return nil, errs.Invalidf("x-skep.paths: %s: %q is none of files, volume, seed and node", name, mode)
		case c.pasted && (mode == compose.AsFiles || mode == compose.AsSeed):
			return nil, errRefersTo(name)
		case bySource[source] != nil:
			bySource[source].Mode = mode
		case !inactive[source]:
			return nil, errs.Invalidf("x-skep.paths: no service mounts %s: list it under the volumes of a service too", name)
		}
	}
	for _, source := range slices.Sorted(maps.Keys(bySource)) {
		out = append(out, *bySource[source])
	}
	return out, nil
}

// copyVolumesFrom replaces the field volumes_from with the mounts of the services that it names.
func (p *Project) copyVolumesFrom() {
	for _, name := range p.order {
		s := p.project.Services[name]
		for _, from := range s.VolumesFrom {
			key, access, _ := strings.Cut(from, ":")
			shared := slices.DeleteFunc(slices.Clone(p.project.Services[key].Volumes),
				func(v types.ServiceVolumeConfig) bool { return v.Source == "" })
			if len(shared) == 0 || len(shared) < len(p.project.Services[key].Volumes) {
				p.ignore(name, "volumes_from", fmt.Sprintf("it gets only the named volumes and paths that the file lists for %s", from))
			}
			for _, v := range shared {
				if !slices.ContainsFunc(s.Volumes, func(own types.ServiceVolumeConfig) bool { return own.Target == v.Target }) {
					v.ReadOnly = v.ReadOnly || access == "ro"
					s.Volumes = append(s.Volumes, v)
				}
			}
		}
		s.VolumesFrom = nil
		p.project.Services[name] = s
	}
}
