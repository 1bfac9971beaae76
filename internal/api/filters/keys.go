package filters

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/errs"
)

// Keys are the filters that one list of the Engine API accepts.
type Keys []string

// The filters that Docker documents for each list. The package that serves the list implements all of them;
// other keys are refused. Prunes accept "label!", which Docker's documentation has in its text but not in its
// table.
var (
	Containers      = Keys{"ancestor", "annotation", "before", "exited", "expose", "health", "id", "is-task", "isolation", "label", "name", "network", "publish", "since", "status", "volume"}
	ContainersPrune = Keys{"label", "label!", "until"}
	Images          = Keys{"before", "dangling", "label", "label!", "reference", "since", "until"}
	ImagesPrune     = Keys{"dangling", "label", "label!", "until"}
	Search          = Keys{"is-automated", "is-official", "stars"}
	Volumes         = Keys{"dangling", "driver", "label", "name"}
	VolumesPrune    = Keys{"all", "label", "label!"}
	Networks        = Keys{"dangling", "driver", "id", "label", "name", "scope", "type"}
	NetworksPrune   = Keys{"label", "label!", "until"}
	BuildPrune      = Keys{"description", "id", "inuse", "label", "label!", "parent", "private", "shared", "type", "until", "unused-for"}
	Plugins         = Keys{"capability", "enabled"}
	Events          = Keys{"config", "container", "daemon", "event", "image", "label", "network", "node", "plugin", "scope", "secret", "service", "type", "volume"}
	Nodes           = Keys{"id", "label", "membership", "name", "node.label", "role"}
	Services        = Keys{"id", "label", "mode", "name", "runtime"}
	Tasks           = Keys{"_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service", "up-to-date"}
	Payloads        = Keys{"id", "label", "name", "names"} // secrets and configs
)

// Check returns Docker's error if f has an unknown key.
func Check(f Filters, known Keys) error {
	for _, key := range slices.Sorted(maps.Keys(f)) {
		if !slices.Contains(known, key) {
			return errs.Invalidf("Invalid filter '%s'", key)
		}
	}
	return nil
}
