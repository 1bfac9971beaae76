package reader

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/implied"
)

// serverFileNames are read in place of Compose's override files, which are usually for development.
var serverFileNames = []string{"compose.skep.yaml", "compose.skep.yml"}

// overridesIn returns the override files of a directory, the preferred one first. If it has one for skep, those of
// Compose are ignored.
func overridesIn(dir string) []string {
	if found := existing(dir, serverFileNames); len(found) > 0 {
		return found
	}
	return existing(dir, cli.DefaultOverrideFileNames)
}

// discover returns src with the files that Compose reads if none is named: those of COMPOSE_FILE, or else the default
// file and its override in the working directory or the nearest one above it. Without any, the project is implied.
func (p *Project) discover(src compose.Source) (compose.Source, error) {
	if len(src.Files) > 0 {
		return useNamed(p, src)
	}

	dir, err := os.Getwd()
	if err != nil {
		return src, err
	}
	vars, err := p.environment(src, dir)
	if err != nil {
		return src, err
	}

	p.discovered, src.Environ = true, vars.Values()
	if list := vars[consts.ComposeFilePath]; list != "" {
		src.Files = strings.Split(list, cmp.Or(vars[consts.ComposePathSeparator], string(os.PathListSeparator)))
		return src, nil
	}

	found := nearestComposeFiles(dir, src.Cloned)
	if len(found) == 0 {
		return imply(p, src, dir, "", nil)
	}

	at := filepath.Dir(found[0])
	isOwnProject := implied.Dockerfile(dir) != "" || len(existing(dir, serverFileNames)) > 0
	if at != dir && isOwnProject {
		p.note("%s is not read, because this folder is a project of its own. To deploy that file, run the command in its folder.", found[0])
		return imply(p, src, dir, "", nil)
	}

	overrides := overridesIn(at)
	src.Files = slices.Concat(found[:1], overrides[:min(1, len(overrides))])
	for _, file := range slices.Concat(found, overrides) {
		if !slices.Contains(src.Files, file) {
			p.note("%s is not read, because Compose prefers another file in its folder", filepath.Base(file))
		}
	}
	if len(existing(at, []string{"Procfile"})) > 0 {
		p.note("Procfile is not read, because its folder has %s: change the services there", filepath.Base(found[0]))
	}
	p.unbuilt = implied.MainFile(dir)

	return src, nil
}

// nearestComposeFiles returns the default files in a folder, or else in the nearest one above it that has any. A file above
// a commit belongs to another project.
func nearestComposeFiles(dir string, cloned bool) []string {
	for {
		found := existing(dir, cli.DefaultFileNames)
		if len(found) > 0 || cloned || dir == filepath.Dir(dir) {
			return found
		}
		dir = filepath.Dir(dir)
	}
}

// useNamed returns src for the files that the user has named. The first may be a Dockerfile, or a manifest such as package.json.
func useNamed(p *Project, src compose.Source) (compose.Source, error) {
	if src.Pasted || !implied.Describes(filepath.Base(src.Files[0])) {
		p.noteSkippedOverride(src.Files)
		return src, nil
	}

	file, err := filepath.Abs(src.Files[0])
	if err == nil {
		err = checkFile(file)
	}
	if err != nil {
		return src, err
	}

	return imply(p, src, filepath.Dir(file), filepath.Base(file), src.Files[1:])
}

// noteUnbuilt says how to deploy the working directory if the Compose files that were found build nothing. Such files often
// have only the databases for development.
func noteUnbuilt(p *Project) {
	builds := slices.ContainsFunc(slices.Collect(maps.Values(p.project.AllServices())), func(s types.ServiceConfig) bool {
		return s.Build != nil || slices.ContainsFunc(s.Volumes, func(v types.ServiceVolumeConfig) bool { return v.Source == p.project.WorkingDir })
	})

	flag := "-c"
	if p.src.Cloned {
		flag = "'skep stack follow --path'"
	}
	if p.unbuilt != "" && !builds {
		p.note("The Compose files build nothing. To deploy the project of %s in their place, name that file with %s.", p.unbuilt, flag)
	}
}

// noteSkippedOverride names the override file that would have been read if the only given file had not been named.
func (p *Project) noteSkippedOverride(files []string) {
	if len(files) != 1 || !slices.Contains(cli.DefaultFileNames, filepath.Base(files[0])) {
		return
	}
	if found := overridesIn(filepath.Dir(files[0])); len(found) > 0 {
		p.note("%s is not read, because -c is given: add -c %[1]s to use it", found[0])
	}
}

// existing returns the paths of those names that exist in a directory.
func existing(dir string, names []string) (paths []string) {
	for _, name := range names {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return paths
}

// activeProfiles returns the profiles of the flags, or else those of COMPOSE_PROFILES.
func activeProfiles(src compose.Source, vars types.Mapping) []string {
	if len(src.Profiles) > 0 {
		return src.Profiles
	}
	return strings.Fields(strings.ReplaceAll(vars[consts.ComposeProfiles], ",", " "))
}
