package problems

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// databaseAdvice returns what to do about the databases in the containers of a service.
func databaseAdvice(v store.View, s *cluster.Service) string {
	const scratch = " If it holds nothing of value, set the label " + labels.KeepData + "=false."

	stack := s.Spec.Labels[cluster.LabelStack]
	if store.History(v, stack).Live().ConfigID == "" {
		return "Copy it out with 'skep cp', and mount a volume there." + scratch
	}

	all := slices.DeleteFunc(store.LayerDatabases(v), func(d store.DatabaseOn) bool { return d.Service != s.Spec.Name })
	switch {
	case slices.ContainsFunc(all, func(d store.DatabaseOn) bool { return d.Err != "" }):
		return "Correct the cause. The node tries again, and the service starts once the copy is complete."
	case slices.ContainsFunc(all, func(d store.DatabaseOn) bool { return !cluster.KeepsPath(s.Spec, d.Path) }):
		return fmt.Sprintf("Run 'skep stack keep %s %s', which moves it into a volume.", stack, strings.TrimPrefix(s.Spec.Name, stack+"_")) + scratch
	}

	return "The service has a volume for that path, without this data. On the container's node, copy what you need with 'skep cp', " +
		"and then delete the container with 'skep rm'."
}
