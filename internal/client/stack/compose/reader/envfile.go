package reader

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/cli/pkg/kvfile"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/skep-dev/skep/internal/api/compose"
)

// utf8Text returns a text in UTF-8, without a byte order mark. Windows PowerShell writes files in UTF-16.
func utf8Text(data []byte) []byte {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), data) // what is invalid is replaced
	return text
}

// formatText is the format of env files that name none. It is compose-go's, after utf8Text.
const formatText = "text"

// textVariables parses an env file of formatText.
func textVariables(r io.Reader, file string, vars map[string]string, lookup func(string) (string, bool)) error {
	data, err := limited(file, r, maxFile)
	if err != nil {
		return err
	}

	text := utf8Text(data)
	if err := dotenv.ParseWithFormat(bytes.NewReader(text), file, vars, lookup, dotenv.DotEnv); err != nil || utf8.Valid(text) {
		return err
	}

	for _, name := range slices.Sorted(maps.Keys(vars)) { // a comment may be in any encoding
		if strings.ContainsRune(vars[name], utf8.RuneError) {
			return fmt.Errorf("%s: the value of %s is not in UTF-8: save the file with that encoding", file, name)
		}
	}

	return nil
}

// rawVariables parses an env file with format: raw. Only the first = of a line has a meaning.
func rawVariables(r io.Reader, file string, vars map[string]string, lookup func(string) (string, bool)) error {
	data, err := limited(file, r, maxFile)
	if err != nil {
		return err
	}

	all, err := kvfile.ParseFromReader(bytes.NewReader(utf8Text(data)), lookup)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}

	for _, line := range all {
		key, value, _ := strings.Cut(line, "=")
		vars[key] = value
	}

	return nil
}

// readVariables returns the variables of env files. Their references mean those of known, or else earlier ones.
func readVariables(known map[string]string, files []string) (map[string]string, error) {
	vars := map[string]string{}
	lookup := func(name string) (string, bool) {
		value, set := known[name]
		return value, set
	}

	for _, file := range files {
		data, err := read(file, maxFile)
		if err != nil {
			return nil, err
		}
		if err := textVariables(bytes.NewReader(data), file, vars, lookup); err != nil {
			return nil, err
		}
	}

	return vars, nil
}

// envFileUse says where a service has its variables from.
type envFileUse struct {
	files []string // see compose.Service.EnvFiles
	own   []string // the names in its field environment
}

// envFileUses returns the services of a project that name other env files than .env, before their content is added.
func envFileUses(project *types.Project) map[string]envFileUse {
	all := map[string]envFileUse{}

	for name, s := range project.Services {
		var use envFileUse
		for _, f := range s.EnvFiles {
			file, err := filepath.Rel(project.WorkingDir, f.Path)
			if err != nil {
				file = filepath.Base(f.Path)
			}
			if file != dotenv.DotEnv && f.Path != dotenv.DotEnv {
				use.files = append(use.files, strings.TrimSuffix(filepath.ToSlash(file), ageSuffix))
			}
		}

		if len(use.files) > 0 {
			use.own = slices.Collect(maps.Keys(s.Environment))
			all[name] = use
		}
	}

	return all
}

// addEnvFiles records what a service has from env files.
func addEnvFiles(s *compose.Service, p *Project) {
	use, found := p.envFileUses[s.Name]
	if !found {
		return
	}

	s.EnvFiles = use.files
	for _, name := range slices.Sorted(maps.Keys(p.project.Services[s.Name].Environment)) {
		_, isStored := p.variables[name]
		isInherited := isStored && s.AllVariables // a revision does not have it
		if !isInherited && !slices.Contains(use.own, name) {
			s.FileVariables = append(s.FileVariables, name)
		}
	}
}
