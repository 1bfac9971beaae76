package revision

import (
	"slices"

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
