package reader

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// Variables can refer to each other, so a small file could expand to more than the memory. These
// constants limit the result and the work.
const (
	maxExpanded = 16 << 20 // bytes that variables may add to the Compose files, or to one env file
	maxScanned  = 1 << 30  // length of a text times its number of references, since each reference needs another search
	maxRequired = 100      // missing variables of env files that the search for the name skips
)

// environment returns the caller's variables and, for names that are not set there, those of the stack and
// then those of the env files.
func (p *Project) environment(src compose.Source, dir string) (_ types.Mapping, err error) {
	defer clear(p.referred)
	if p.stored.merged, err = p.stored.variables(dir); err != nil {
		return nil, err
	}
	vars := types.Mapping{}.Merge(p.markers).Merge(types.NewMapping(src.Environ)).Merge(p.stored.merged).Merge(p.stored.AllVariables())
	if addPlaceholders(p, src, vars); src.Pasted {
		return vars, nil
	}
	files := src.EnvFiles
	if len(files) == 0 {
		beside := filepath.Join(dir, dotenv.DotEnv)
		if info, err := os.Stat(beside); err != nil || info.IsDir() {
			return vars, nil
		}
		files = []string{beside}
	}
	sizes := sizesOf(vars)
	for _, f := range files {
		if err := p.checkEnvFile(f, sizes); err != nil {
			return nil, err
		}
	}
	fromFiles, err := readVariables(vars, files)
	for range maxRequired {
		missing, is := errors.AsType[*template.MissingRequiredError](err)
		if !is || !src.NameOnly {
			break
		}
		vars[missing.Variable] = "?" // the swarm may store it; this sign adds nothing to a name
		fromFiles, err = readVariables(vars, files)
	}
	if err != nil {
		return nil, errs.Invalidf("%s", plain(err, types.ConfigDetails{}))
	}
	for i, g := range p.toGenerate {
		p.toGenerate[i].InEnvFile = fromFiles[g.Name] != ""
	}
	return vars.Merge(fromFiles), nil
}

// ReadEnv reads a file of variables as Compose reads .env. It refuses a reference to a variable that the file does not
// set, since that is often a part of a password.
func ReadEnv(file string) (map[string]string, error) {
	src := compose.Source{EnvFiles: []string{file}}
	p := newProject(src)
	restore := listen(p)
	defer restore()
	vars, err := p.environment(src, "")
	if err != nil || len(p.unset) == 0 {
		return vars, err
	}
	if err := p.checkEnvFile(file, sizes{}); err != nil { // finds the line
		return nil, err
	}
	return nil, errs.Invalidf("%s: a $ refers to a variable that no earlier line sets: to keep the $, put the value in single quotes",
		cmp.Or(p.referred[p.unset[0]], file))
}

// resolve adds the content of the services' env files and label files.
func (p *Project) resolve(project *types.Project) (*types.Project, error) {
	base := sizesOf(project.Environment)
	p.envFileUses = envFileUses(project)
	for _, name := range slices.Sorted(maps.Keys(project.Services)) {
		s, sizes := project.Services[name], maps.Clone(base)
		s.PreStart = nil // a swarm ignores pre_start hooks, and compose-go would read their files
		s.Environment = s.Environment.Resolve(project.Environment.Resolve)
		p.stored.addToService(&s, project.WorkingDir)
		p.implied.withhold(&s, project.WorkingDir)
		p.stored.useEncryptedEnvFiles(&s)
		project.Services[name] = s
		if p.pasted && len(s.EnvFiles) > 0 {
			return nil, fmt.Errorf("service %s: env_file: %w", name, errRefersTo(s.EnvFiles[0].Path))
		}
		if p.pasted && len(s.LabelFiles) > 0 {
			return nil, fmt.Errorf("service %s: label_file: %w", name, errRefersTo(s.LabelFiles[0]))
		}
		for i, f := range s.EnvFiles {
			s.EnvFiles[i].Format = cmp.Or(f.Format, formatText)
			if _, err := os.Stat(f.Path); !bool(f.Required) && errors.Is(err, os.ErrNotExist) {
				continue
			}
			if err := p.checkEnvFile(f.Path, sizes); err != nil {
				argument, obstacle := "", cluster.Obstacle{}
				if f.Path == filepath.Join(project.WorkingDir, dotenv.DotEnv) {
					argument = "--env-file FILE"
					obstacle = cluster.Obstacle{Text: "service " + name + " reads the file .env, which is missing", Needs: cluster.NeedsVariable}
				}
				missing := errors.Is(err, os.ErrNotExist)
				if err = fmt.Errorf("service %s: env_file: %w", name, p.stored.advise(err, project.Name, f.Path, argument)); !missing || !p.lenient {
					return nil, err
				}
				s.EnvFiles[i].Required = false
				recordMissing(p, f.Path, err, obstacle)
			}
		}
		for _, f := range s.LabelFiles {
			if err := p.checkEnvFile(f, sizes); err != nil {
				return nil, fmt.Errorf("service %s: label_file: %w", name, err)
			}
		}
	}
	if p.pasted { // skip both steps below, so that no field can make compose-go read a file
		return project, nil
	}
	dotenv.RegisterFormat("raw", rawVariables)
	dotenv.RegisterFormat(formatText, textVariables)
	project, err := project.WithServicesEnvironmentResolved(true)
	if err != nil {
		return nil, err
	}
	return project.WithServicesLabelsResolved(true)
}

// sizes has the maximum length of each variable.
type sizes map[string]int

func sizesOf(vars types.Mapping) sizes {
	s := sizes{}
	for name, value := range vars {
		s[name] = len(value)
	}
	return s
}

// checkEnvFile returns an error if an env file would be too large after its variables are replaced. It also
// records the lines with references in p.referred, and the sizes of the file's variables in s. It counts all
// references, even in quotes.
func (p *Project) checkEnvFile(file string, s sizes) error {
	if err := checkFile(file); err != nil {
		return err
	}
	data, err := read(file, maxFile)
	if err != nil {
		return err
	}
	referred := map[string]string{}
	err = s.add(file, utf8Text(data), referred)
	for name, line := range referred {
		p.referred[name], p.used[name] = line, true
	}
	p.envFiles = append(p.envFiles, file)
	return err
}

// add does the work of checkEnvFile for the file's content.
func (s sizes) add(file string, data []byte, referred map[string]string) error {
	if text := bytes.TrimSpace(data); bytes.Contains(text, []byte("\r")) && !bytes.Contains(text, []byte("\n")) {
		return errs.Invalidf("%s: its lines end with a carriage return alone: save it with line feeds", file)
	}
	assignment, reference := regexp.MustCompile(`^\s*(?:export\s+)?([\w.\-\[\]]+)\s*[=:]`), regexp.MustCompile(`\$\{?(\w+)`)
	key, total, scanned, number := "", 0, 0, 0
	for line := range strings.Lines(string(data)) {
		number++
		size := len(line)
		if m := assignment.FindStringSubmatch(line); m != nil {
			key = m[1]
		} else {
			size += s[key] // a value with several lines
		}
		references := reference.FindAllStringSubmatch(line, -1)
		for _, r := range references {
			referred[r[1]] = fmt.Sprintf("%s: line %d", file, number)
			size = min(size+s[r[1]], maxExpanded+1)
		}
		scanned += len(references) * len(line)
		if total += size; total > maxExpanded || scanned > maxScanned {
			return errs.Invalidf("%s: line %d: with the variables that it refers to the file has more than %d MiB", file, number, maxExpanded>>20)
		}
		s[key] = max(s[key], size)
	}
	return nil
}

// substitution returns a function that replaces variables within one budget, and records them as used. If p is lenient,
// the function records a missing required variable in p.lacking, and tries again with lackingValue for it.
func substitution(p *Project) func(string, template.Mapping) (string, error) {
	b := &budget{maxExpanded}
	return func(text string, lookup template.Mapping) (string, error) {
		for {
			out, err := b.substitute(text, func(name string) (string, bool) {
				if p.used[name] = true; p.lacking[name] != nil {
					return lackingValue, true
				}
				return lookup(name)
			})
			missing, is := errors.AsType[*template.MissingRequiredError](err)
			if !is || !p.lenient || p.lacking[missing.Variable] != nil || len(p.lacking) >= maxRequired {
				return out, err
			}
			obstacle := missingVariable(missing.Variable)
			if missing.Reason != "" {
				obstacle.Text += ": " + missing.Reason
			}
			recordMissing(p, missing.Variable, p.stored.advise(err, p.stack, "", missing.Variable+"=VALUE"), obstacle)
		}
	}
}

// lackingValue stands for a required variable that is not set. Most fields accept it, also ports.
const lackingValue = "1"

// recordMissing records that a variable or file is missing, once. obstacle is zero if no value of the stack could
// supply it.
func recordMissing(p *Project, name string, err error, obstacle cluster.Obstacle) {
	if p.lacking[name] == nil {
		p.lacking[name] = compose.WithObstacle(errs.Invalidf("%v", err), obstacle)
	}
}

func missingVariable(name string) cluster.Obstacle {
	return cluster.Obstacle{Text: "the variable " + name + " is not set", Needs: cluster.NeedsVariable, Subject: name}
}

// budget limits the bytes that variables add to the Compose files.
type budget struct{ left int }

// substitute replaces the variables in a value.
func (b *budget) substitute(text string, lookup template.Mapping) (string, error) {
	if strings.Count(text, "$")*len(text) > maxScanned {
		return "", errs.Invalidf("a value of %d bytes has too many variables", len(text))
	}
	out, err := template.Substitute(text, func(name string) (string, bool) {
		value, set := lookup(name)
		if b.left -= len(value); b.left < 0 {
			return "", set
		}
		return value, set
	})
	if b.left < 0 {
		return "", errs.Invalidf("with their variables the files have more than %d MiB", maxExpanded>>20)
	}
	return out, err
}
