package migrations

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/google/shlex"
	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/specs/references"
)

// composeFiles has the texts of merged Compose files, with their variables and escapes. The files that they include or
// extend are not stored, so the Compose library could not read them.
type composeFiles struct {
	services map[string]*fileService
	// others has the texts of the fields that cannot have references.
	others []fileText
	// partial means that the files include or extend something, and resets that they have tags which undo a merge.
	partial, resets bool
}

// fileService is a service of composeFiles.
type fileService struct {
	texts map[references.Place]string
	// words has the lengths of its lists by their fields. A value with spaces adds words to a command line.
	words map[string]int
	// dotEnv means that it has the project's .env as an env_file, and extends that it may have fields of another service.
	dotEnv, extends bool
}

// fileText is a scalar, with the keys and indexes that lead to it.
type fileText struct{ path, text string }

// parseFiles merges Compose files.
func parseFiles(texts ...compose.Text) (*composeFiles, error) {
	f := &composeFiles{services: map[string]*fileService{}}

	for _, t := range texts {
		f.resets = f.resets || strings.Contains(t.Content, "!reset") || strings.Contains(t.Content, "!override")

		for documents := yaml.NewDecoder(strings.NewReader(t.Content)); ; {
			var document map[string]any
			err := documents.Decode(&document)
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				return nil, err
			}

			f.add(document)
		}
	}

	return f, nil
}

func (f *composeFiles) add(document map[string]any) {
	for name, fields := range mapping(document["services"]) {
		if fields := mapping(fields); fields != nil {
			f.addService(name, fields)
		}
	}

	for _, key := range slices.Sorted(maps.Keys(document)) {
		holdsAnchors := strings.HasPrefix(key, "x-") && key != compose.Extension
		if key != "services" && !holdsAnchors {
			f.addOthers(key, document[key])
		}
	}

	for _, kind := range []string{"secrets", "configs"} {
		for key, fields := range mapping(document[kind]) {
			if name, isSet := mapping(fields)["environment"].(string); isSet {
				f.addOthers(kind+"."+key+".content", "${"+name+"}")
			}
		}
	}

	f.partial = f.partial || document["include"] != nil
}

// service returns a service of the files, and adds it if they have none of that name.
func (f *composeFiles) service(name string) *fileService {
	if f.services[name] == nil {
		f.services[name] = &fileService{texts: map[references.Place]string{}, words: map[string]int{}}
	}

	return f.services[name]
}

// addService merges the fields of a service into those of earlier files. It changes fields.
func (f *composeFiles) addService(name string, fields map[string]any) {
	s := f.service(name)

	health, deploy := mapping(fields["healthcheck"]), mapping(fields["deploy"])
	if test, isShell := health["test"].(string); isShell {
		health["test"] = []any{"CMD-SHELL", test}
	}

	s.takeList(references.Entrypoint, fields, "entrypoint")
	s.takeList(references.Command, fields, "command")
	s.takeList(references.HealthCheck, health, "test")
	s.takeMap(references.Environment, fields, "environment")
	s.takeMap(references.Labels, fields, "labels")
	s.takeMap(references.ServiceLabels, deploy, "labels")

	s.dotEnv = s.dotEnv || hasDotEnv(fields["env_file"])
	s.extends = s.extends || fields["extends"] != nil
	f.partial = f.partial || s.extends

	for argument, text := range entries(mapping(fields["build"])["args"]) {
		if text == nil {
			f.addOthers("services."+name+".build", "${"+argument+"}")
		}
	}

	fields["healthcheck"], fields["deploy"] = health, deploy
	f.addOthers("services."+name, fields)
}

// takeList moves a list or a command line from the fields of a file to s.texts. It replaces that of an earlier file.
func (s *fileService) takeList(field string, fields map[string]any, key string) {
	value, found := fields[key]
	if !found {
		return
	}
	maps.DeleteFunc(s.texts, func(at references.Place, _ string) bool { return at.Field == field })

	list, _ := value.([]any)
	if line, isLine := value.(string); isLine {
		var err error
		if list, err = splitLine(line); err != nil {
			return
		}
	}

	s.words[field] = len(list)
	for i, word := range list {
		s.texts[references.Place{Field: field, Key: strconv.Itoa(i)}] = fmt.Sprint(word)
	}
	delete(fields, key)
}

// takeMap moves a mapping, or a list of KEY=VALUE, from the fields of a file to s.texts.
func (s *fileService) takeMap(field string, fields map[string]any, key string) {
	for name, value := range entries(fields[key]) {
		text := fmt.Sprint(value)
		if value == nil && field == references.Environment {
			text = "${" + name + "}"
		} else if value == nil {
			text = ""
		}
		s.texts[references.Place{Field: field, Key: name}] = text
	}

	delete(fields, key)
}

func (f *composeFiles) addOthers(at string, value any) {
	switch value := value.(type) {
	case nil:
	case []any:
		for i, element := range value {
			f.addOthers(at+"."+strconv.Itoa(i), element)
		}
	case map[string]any, map[any]any:
		for key, field := range mapping(value) {
			f.addOthers(at+"."+key, field)
		}
	default:
		f.others = append(f.others, fileText{at, fmt.Sprint(value)})
	}
}

// lastOthers returns f.others by their paths. A later file wins.
func (f *composeFiles) lastOthers() map[string]string {
	all := map[string]string{}
	for _, other := range f.others {
		all[other.path] = other.text
	}

	return all
}

// mapping returns a copy of a YAML mapping, which aliases may share, or nil for any other value.
func mapping(value any) map[string]any {
	mixed, hasOtherKeys := value.(map[any]any)
	if !hasOtherKeys {
		fields, _ := value.(map[string]any)
		return maps.Clone(fields)
	}

	fields := map[string]any{}
	for key, field := range mixed {
		fields[fmt.Sprint(key)] = field
	}

	return fields
}

// entries returns a mapping, or a list of KEY=VALUE as one. A key without a value has nil.
func entries(value any) map[string]any {
	list, isList := value.([]any)
	if !isList {
		return mapping(value)
	}

	all := map[string]any{}
	for _, element := range list {
		key, text, hasValue := strings.Cut(fmt.Sprint(element), "=")
		all[key] = nil
		if hasValue {
			all[key] = text
		}
	}

	return all
}

// hasDotEnv reports whether the field env_file of a service has the project's .env.
func hasDotEnv(value any) bool {
	if list, isList := value.([]any); isList {
		return slices.ContainsFunc(list, hasDotEnv)
	}
	if fields := mapping(value); fields != nil {
		value = fields["path"]
	}

	return path.Clean(fmt.Sprint(value)) == ".env"
}

var wordMarker = regexp.MustCompile(`\x00\d+\x00`)

// splitLine splits a command line into words, and leaves the expressions of its variables whole.
func splitLine(line string) (words []any, _ error) {
	expressions := map[string]string{}
	marked := expressionPattern.ReplaceAllStringFunc(line, func(expression string) string {
		marker := fmt.Sprintf("\x00%d\x00", len(expressions))
		expressions[marker] = expression
		return marker
	})

	split, err := shlex.Split(marked)
	for _, word := range split {
		words = append(words, wordMarker.ReplaceAllStringFunc(word, func(marker string) string { return expressions[marker] }))
	}

	return words, err
}

// unescape returns a text of a resolved file as a service gets it.
func unescape(text string) string { return strings.ReplaceAll(text, "$$", "$") }
