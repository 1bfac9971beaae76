package stackcopy

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/specs/references"
)

// What a service has from an env file is a value of its stack, whatever the file's name. A promotion gives the service
// the lines that To was deployed with.

// environment has entries of the form NAME=VALUE by their names.
type environment map[string]string

// environmentOf returns the entries of a service whose names match. s may be nil.
func environmentOf(s *compose.Service, match func(name string) bool) environment {
	all := environment{}
	if s == nil {
		return all
	}

	for _, entry := range s.Spec.TaskTemplate.ContainerSpec.Env {
		if name, _, _ := strings.Cut(entry, "="); match(name) {
			all[name] = entry
		}
	}

	return all
}

// replaceEnvFiles gives a service the variables from the env files of To, in place of those from the files of From.
func (p *Promotion) replaceEnvFiles(s *compose.Service) {
	own := environmentOf(s, func(name string) bool { return !revision.IsFromEnvFile(s, name) })
	tested := environmentOf(s, func(name string) bool { return revision.IsFromEnvFile(s, name) })
	lines := p.linesOfTo(s, own, tested)

	for _, name := range slices.Sorted(maps.Keys(tested)) {
		_, isStored := p.To.Values.Variables[name]
		switch {
		case lines[name] != "", isStored && s.AllVariables:
		case isStored:
			lines[name] = name + "=" + references.Reference{Name: name}.String()
		default:
			p.warn("the variable %s is in the %s of %s, and %s does not get it unless you store it "+
				"with 'skep stack set %[4]s'", name, envFileNames(s), p.From.Name, p.To.Name)
		}
	}

	c := s.Spec.TaskTemplate.ContainerSpec
	c.Env = slices.DeleteFunc(c.Env, func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return tested[name] != "" || lines[name] != ""
	})
	c.Env = slices.AppendSeq(c.Env, maps.Values(lines))
	if len(lines) > 0 {
		slices.Sort(c.Env)
	}

	s.OwnVariables = slices.DeleteFunc(s.OwnVariables, func(name string) bool { return tested[name] != "" })
	s.FileVariables = nil
	if len(s.EnvFiles) > 0 {
		s.FileVariables = slices.Sorted(maps.Keys(lines))
	}
}

// linesOfTo returns what the env files of To give a promoted service. own is what that sets by itself, and tested what
// it has from the files of From.
func (p *Promotion) linesOfTo(s *compose.Service, own, tested environment) environment {
	present := p.To.Content.Service(s.Spec.Name)
	if present != nil && len(s.EnvFiles) == 0 {
		p.keepCopiedLines(s, present, own)
	}
	if len(s.EnvFiles) == 0 && !s.AllVariables {
		return environment{}
	}

	model := p.modelOf(s, present)
	lines := environmentOf(model, func(name string) bool {
		// A revision that does not record its env files has from them all that its Compose files do not name.
		isInferred := len(s.EnvFiles) > 0 && !p.To.stack().RecordsEnvFiles && !mentions(p.To.texts(), name)
		return own[name] == "" && (revision.IsFromEnvFile(model, name) || isInferred)
	})
	maps.Copy(lines, environmentOf(present, func(name string) bool { return tested[name] != "" }))

	return lines
}

// keepCopiedLines gives a service without env files those of the present one, if it sets their variables by itself.
// They may have been copied there from an env file, as by an export.
func (p *Promotion) keepCopiedLines(s, present *compose.Service, own environment) {
	for _, name := range present.FileVariables {
		if own[name] == "" || references.Has(own[name]) {
			continue
		}

		p.warn("service %s keeps the variable %s from the %s of %s, although %s sets it in its Compose file",
			s.Name, name, envFileNames(present), p.To.Name, p.From.Name)
		s.EnvFiles = present.EnvFiles
		s.OwnVariables = slices.DeleteFunc(s.OwnVariables, func(x string) bool { return x == name })
		delete(own, name)
	}
}

// modelOf returns the service of To whose env files are most like those of a promoted one, or nil. present may be nil.
func (p *Promotion) modelOf(s, present *compose.Service) *compose.Service {
	hasSameFiles := func(x compose.Service) bool {
		return x.AllVariables == s.AllVariables && slices.Equal(x.EnvFiles, s.EnvFiles)
	}
	if present != nil && hasSameFiles(*present) {
		return present
	}

	services := p.To.stack().Services
	at := slices.IndexFunc(services, hasSameFiles)
	if at < 0 && present == nil && s.AllVariables {
		at = slices.IndexFunc(services, func(x compose.Service) bool { return x.AllVariables })
	}
	if at < 0 {
		return present
	}

	return &services[at]
}

func envFileNames(s *compose.Service) string {
	if s.AllVariables {
		return strings.Join(append([]string{".env"}, s.EnvFiles...), " or ")
	}

	return strings.Join(s.EnvFiles, " or ")
}

// checkEnvFiles returns an error if From may have variables from env files, and does not record which.
func (p *Promotion) checkEnvFiles() error {
	texts := p.From.texts()
	if p.From.stack().RecordsEnvFiles || len(texts) > 0 && !slices.ContainsFunc(texts, mayNameEnvFile) {
		return nil
	}

	return p.errDeployAgain()
}

// mayNameEnvFile reports whether a Compose file names another env file than .env, or another Compose file.
func mayNameEnvFile(t compose.Text) bool {
	var file struct {
		Include  any
		Services map[string]struct {
			Extends any
			EnvFile any `yaml:"env_file"`
		}
	}
	if yaml.Unmarshal([]byte(t.Content), &file) != nil || file.Include != nil {
		return true
	}

	for _, s := range file.Services {
		if s.Extends != nil || !isDotEnv(s.EnvFile) {
			return true
		}
	}

	return false
}

// isDotEnv reports whether the field env_file, in any of its forms, names no file but .env.
func isDotEnv(field any) bool {
	switch field := field.(type) {
	case string:
		return path.Clean(field) == ".env"
	case map[string]any:
		return isDotEnv(field["path"])
	case []any:
		return !slices.ContainsFunc(field, func(item any) bool { return !isDotEnv(item) })
	}

	return field == nil
}

// mentions reports whether Compose files have a word.
func mentions(texts []compose.Text, word string) bool {
	pattern := regexp.MustCompile(`\b` + regexp.QuoteMeta(word) + `\b`)
	return slices.ContainsFunc(texts, func(t compose.Text) bool { return pattern.MatchString(t.Content) })
}
