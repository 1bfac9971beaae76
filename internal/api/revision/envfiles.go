package revision

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/compose"
)

// RunAlike reports whether two stacks are equal, apart from what they record about their env files. A rollback from one
// to the other would change nothing.
func RunAlike(a, b *compose.Stack) bool { return EqualStacks(withoutEnvFiles(a), withoutEnvFiles(b)) }

func withoutEnvFiles(stack *compose.Stack) *compose.Stack {
	if stack == nil {
		return nil
	}

	out := *stack
	out.RecordsEnvFiles, out.Services = false, slices.Clone(stack.Services)
	for i := range out.Services {
		out.Services[i].EnvFiles, out.Services[i].FileVariables = nil, nil
	}

	return &out
}

// KeepEnvFiles records which variables of an edited stack are from the env files of the live one. The file that the
// dashboard edits has them among the services' own, and a promotion must still take them for values.
func KeepEnvFiles(edited *compose.Stack, live Content) {
	if live.Stack == nil {
		return
	}

	for i := range edited.Services {
		s := &edited.Services[i]
		former := live.Service(s.Spec.Name)
		if former == nil {
			continue
		}

		present := VariableNames(s)
		isGone := func(name string) bool { return !slices.Contains(present, name) }
		s.EnvFiles, s.FileVariables = former.EnvFiles, slices.DeleteFunc(EnvFileVariables(former), isGone)
	}
}

// IsFromEnvFile reports whether a service has a variable from an env file, if it has it at all.
func IsFromEnvFile(s *compose.Service, name string) bool {
	return Inherits(s, name) || slices.Contains(s.FileVariables, name)
}

// EnvFileVariables returns the names of the variables that a service has from env files.
func EnvFileVariables(s *compose.Service) []string {
	return slices.DeleteFunc(VariableNames(s), func(name string) bool { return !IsFromEnvFile(s, name) })
}

// VariableNames returns the names in the environment of a service.
func VariableNames(s *compose.Service) (names []string) {
	for _, entry := range s.Spec.TaskTemplate.ContainerSpec.Env {
		name, _, _ := strings.Cut(entry, "=")
		names = append(names, name)
	}

	return names
}
