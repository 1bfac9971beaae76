package reader

import (
	"bytes"
	"cmp"
	"path/filepath"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/errs"
)

// loadName returns a project that has only its name. The rest may need the values that the swarm stores under that name.
func loadName(src compose.Source) (*Project, error) {
	p := newProject(src)
	restore := listen(p)
	defer restore()
	src, err := p.discover(src)
	if err != nil {
		return nil, err
	}
	details, err := p.details(src)
	if err != nil {
		return nil, err
	}
	given, written := details.Environment[consts.ComposeProjectName], ""
	if given == "" {
		if written, err = substitution(p)(writtenName(details.ConfigFiles), details.LookupEnv); err != nil {
			return nil, errs.Invalidf("name: %v", err)
		}
	}
	p.project = &types.Project{Name: cmp.Or(loader.NormalizeProjectName(written), fallbackName(p, given, details.WorkingDir))}
	return p, nil
}

// writtenName returns the last value of the field name in the files, or "".
func writtenName(files []types.ConfigFile) (name string) {
	for _, f := range files {
		var top struct{ Name string }
		for documents := yaml.NewDecoder(bytes.NewReader(f.Content)); documents.Decode(&top) == nil; { // Load reports errors
			name = cmp.Or(top.Name, name)
		}
	}
	return name
}

// fallbackName returns the name of a project whose files have none. If given is empty and the files were found by
// searching, the name is that of dir.
func fallbackName(p *Project, given, dir string) string {
	if given == "" && p.discovered {
		given = filepath.Base(dir)
	}
	return cmp.Or(loader.NormalizeProjectName(given), unnamed)
}
