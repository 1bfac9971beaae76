package conditions

import "github.com/skep-dev/skep/internal/manager/state/store"

// inMaintenance returns since when and by whom stacks are in maintenance, by their names.
func inMaintenance(v store.View) map[string]string {
	found := map[string]string{}
	for _, s := range store.Stacks.List(v) {
		if m := s.Maintenance; m != nil && !s.IsRemoved() {
			found[s.Name] = "since " + m.Since.UTC().Format(expiryLayout) + ", by " + m.Who
		}
	}

	return found
}
