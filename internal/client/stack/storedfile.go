package stack

import (
	"cmp"
	"context"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/stack/compose/writer"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/references"
)

// StoredFile is the Compose file of a revision, for a deploy with the values that its stack has now.
type StoredFile struct {
	Text string
	// Stale has the stored variables of which Text has other values, because the files needed them when they were read.
	Stale []string
}

// File returns the resolved file of a revision. Where that has the former value of a variable that the stack has stored
// since, the result refers to the variable, as the revision does.
func (c Client) File(ctx context.Context, r revision.Content) (StoredFile, error) {
	file := StoredFile{Text: r.File}
	if r.File == "" || len(r.Texts) == 1 && r.Texts[0].Content == r.File { // a file as it was written has no values
		return file, nil
	}

	in, err := readValues(ctx, c.API, r.Stack.Name, false)
	if err != nil {
		return file, err
	}
	stored := in.AllVariables()

	usage := revision.UsageOf(r.Stack)
	for _, name := range slices.Sorted(maps.Keys(r.Stack.Fixed)) {
		if value, isStored := stored[name]; isStored && usage.IsStale(name, value) && !refersTo(r.File, name) {
			file.Stale = append(file.Stale, name)
		}
	}

	inFile := sync.OnceValue(func() *revision.Content { return c.contentOf(ctx, r.Stack.Name, r.File) })
	for _, s := range r.Stack.Services {
		from, to := withStoredSince(&s, stored, func(at references.Place) string {
			return cmp.Or(inFile().Service(s.Spec.Name), &compose.Service{}).Templates[at]
		})
		if maps.Equal(references.Texts(from), references.Texts(to)) {
			continue
		}

		if file.Text, err = writer.Patch(file.Text, s.Name, from, to); err != nil {
			return file, err
		}
	}

	return file, nil
}

// variableInFile matches a variable of a Compose file, or an escaped dollar sign.
var variableInFile = regexp.MustCompile(`\$(?:\$|\{?(\w+))`)

// refersTo reports whether a Compose file has a variable.
func refersTo(file, name string) bool {
	return slices.ContainsFunc(variableInFile.FindAllStringSubmatch(file, -1), func(match []string) bool { return match[1] == name })
}

// contentOf returns the services of a file with their templates. It returns none if the file cannot be read.
func (c Client) contentOf(ctx context.Context, stack, file string) *revision.Content {
	src := sourceFlags{Source: compose.Source{Files: []string{"-"}, Pasted: true, Lenient: true}, reader: c.Read}
	files, err := src.loadStored(ctx, c.caller(file, io.Discard), stack)
	if err != nil {
		return &revision.Content{Stack: &compose.Stack{}}
	}

	want, err := files.Stack(stack)
	if err != nil {
		want = &compose.Stack{}
	}

	return &revision.Content{Stack: want}
}

// withStoredSince returns a stored service as its file has it, and as it should with the variables that are stored now.
// inFile returns the template that the file has for a place, or "".
func withStoredSince(s *compose.Service, stored map[string]string, inFile func(references.Place) string) (from, to swarm.ServiceSpec) {
	from = references.Rewrite(s.Spec, func(_ references.Place, template string) string { return forFile(template, nil) })

	to = references.Rewrite(s.Spec, func(at references.Place, template string) string {
		for name := range storedSince(template, stored) {
			if _, refers := referencesIn(inFile(at))[name]; !refers {
				return forFile(template, stored)
			}
		}

		return forFile(template, nil)
	})

	// What came from .env is in the file's environment, and would win over a stored variable.
	c := to.TaskTemplate.ContainerSpec
	c.Env = slices.DeleteFunc(c.Env, func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		_, isStored := stored[name]
		return isStored && revision.Inherits(s, name) && name != cluster.HostVariable
	})

	return from, to
}

// forFile returns a template with the defaults of those variables that are optional and not stored.
func forFile(template string, stored map[string]string) string {
	return references.Replace(template, func(r references.Reference) string {
		if r.Optional && stored[r.Name] == "" {
			return r.Default
		}
		return references.Reference{Name: r.Name}.String()
	})
}

// referencesIn returns the references of a template by their names.
func referencesIn(template string) map[string]references.Reference {
	all := map[string]references.Reference{}
	references.Replace(template, func(r references.Reference) string {
		all[r.Name] = r
		return ""
	})

	return all
}

// storedSince returns the references of a template whose variables were not stored when it was made, and are now.
func storedSince(template string, stored map[string]string) map[string]references.Reference {
	all := referencesIn(template)
	maps.DeleteFunc(all, func(name string, r references.Reference) bool { return !r.Optional || stored[name] == "" })

	return all
}

// withoutStoredSince returns the change that removes the variables that a stack has stored since a revision.
func (c Client) withoutStoredSince(ctx context.Context, r revision.Content) skepapi.ValuesChange {
	in, _ := readValues(ctx, c.API, r.Stack.Name, false) // the caller reads them again, and gets the error

	change := skepapi.ValuesChange{Variables: map[string]*string{}}
	for _, s := range r.Stack.Services {
		for _, template := range references.Texts(s.Spec) {
			for name := range storedSince(template, in.Variables) {
				change.Variables[name] = nil
			}
		}
	}

	return change
}
