package reader

import (
	"bytes"
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/interpolation"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/tree"
	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

const maxDirs = 1000 // directories with files

// guard limits the files that compose-go reads in addition to the given ones. compose-go calls it
// as a resource loader, for each file that is included or extended.
type guard struct {
	asked        map[string]bool         // names that compose-go has requested
	seen         map[string]bool         // paths of Compose files
	read         map[string]bool         // paths of env files
	dirs         []string                // directories in which files were found; names are relative to one of them
	checkEnvFile func(path string) error // refuses an env file that is too large, before or after expansion
	err          error

	literal bool // variables are not replaced, so compose-go calls no casts
	pasted  bool // nothing may be read
	ports   int  // in the files that were read so far
}

// Accept implements loader.ResourceLoader. It returns true for a file that must not be read. Load
// then returns the error.
func (g *guard) Accept(file string) bool {
	if g.pasted {
		g.err = errRefersTo(file)
	}
	if g.err != nil {
		return true
	}
	g.asked[file] = true
	if len(g.asked) > maxFiles {
		g.err = errs.Invalidf("the files include and extend more than %d others", maxFiles)
		return true
	}
	for _, at := range g.places(file) {
		if g.seen[at] {
			continue
		}
		info, err := os.Stat(at)
		if err != nil || info.IsDir() {
			continue
		}
		g.seen[at] = true
		if g.err = checkFile(at); g.err == nil {
			g.err = g.enter(filepath.Dir(at))
		}
		if g.err == nil && g.literal {
			var text []byte
			if text, g.err = read(at, maxFile); g.err == nil {
				g.err = g.checkLiteral(text)
			}
		}
		if g.err != nil {
			return true
		}
	}
	return false
}

// Load implements loader.ResourceLoader.
func (g *guard) Load(context.Context, string) (string, error) { return "", g.err }

// Dir implements loader.ResourceLoader.
func (g *guard) Dir(string) string { return "" }

// places returns the possible paths of a file that a Compose file names.
func (g *guard) places(name string) (all []string) {
	if filepath.IsAbs(name) {
		return []string{name}
	}
	for _, dir := range g.dirs {
		all = append(all, filepath.Join(dir, name))
	}
	return all
}

// enter adds a directory with Compose files, and checks the .env file in it.
func (g *guard) enter(dir string) error {
	if g.pasted {
		return errRefersTo(dir)
	}
	if info, err := os.Stat(dir); err != nil || !info.IsDir() || slices.Contains(g.dirs, dir) {
		return nil // compose-go reports missing files
	}
	if len(g.dirs) == maxDirs { // links can make endless paths
		return errs.Invalidf("the files are in more than %d folders", maxDirs)
	}
	g.dirs = append(g.dirs, dir)
	return g.visitEnvFile(filepath.Join(dir, dotenv.DotEnv))
}

// visitEnvFile checks an env file, if it exists.
func (g *guard) visitEnvFile(file string) error {
	if g.pasted {
		return errRefersTo(file)
	}
	if info, err := os.Stat(file); err != nil || info.IsDir() || file == os.DevNull || g.read[file] {
		return nil
	}
	g.read[file] = true
	return g.checkEnvFile(file)
}

// casts returns compose-go's type casts and additional ones, which check the env files of an
// include. They run after variables have been replaced, and compose-go does not call resource
// loaders for env files.
func (g *guard) casts(known map[tree.Path]interpolation.Cast) map[tree.Path]interpolation.Cast {
	each := func(visit func(string) error) interpolation.Cast {
		return func(name string) (any, error) {
			for _, at := range g.places(name) {
				if err := visit(at); err != nil {
					return name, err
				}
			}
			return name, nil
		}
	}
	all, include := maps.Clone(known), tree.NewPath("include", tree.PathMatchList)
	all[include.Next("env_file")] = each(g.visitEnvFile)
	all[include.Next("env_file").Next(tree.PathMatchList)] = each(g.visitEnvFile)
	all[include.Next("project_directory")] = each(g.enter)
	all[tree.NewPath("services", tree.PathMatchAll, "ports", tree.PathMatchList)] = g.countPorts
	return all
}

// maxProjectPorts limits the ports in the ranges of all files, each of which becomes an object.
const maxProjectPorts = 16 * cluster.MaxPorts

// countPorts refuses ranges with too many ports, before compose-go expands them.
func (g *guard) countPorts(mapping string) (any, error) {
	n, err := cluster.CountPorts(mapping)
	if err != nil {
		return mapping, err
	}

	g.ports += n
	if g.ports > maxProjectPorts {
		return mapping, errs.Invalidf("the files publish more than %d ports", maxProjectPorts)
	}

	return mapping, nil
}

// errRefersTo returns the error for a Compose file that refers to another file, but must not.
func errRefersTo(file string) error {
	return errs.Invalidf("it refers to the file %s, which is on another computer: write its content into this one, or use 'skep stack deploy' there", file)
}

// checkLiteral checks the env files in a file's include sections, and its ports, without replacing variables.
func (g *guard) checkLiteral(text []byte) error {
	options := interpolation.Options{
		Substitute:      func(value string, _ template.Mapping) (string, error) { return value, nil },
		TypeCastMapping: g.casts(map[tree.Path]interpolation.Cast{}),
	}
	for documents := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var file struct{ Include, Services any }
		if documents.Decode(&file) != nil { // the end, or invalid YAML, which compose-go reports
			return nil
		}
		if _, err := interpolation.Interpolate(map[string]any{"include": file.Include, "services": file.Services}, options); err != nil {
			return err
		}
	}
}
