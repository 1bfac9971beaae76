package sockets

import (
	"encoding/json"

	"github.com/skep-dev/skep/internal/cluster"
)

// This file has the form of the list of sockets on disk, and converts that of earlier releases.

// stored is a socket in the file.
type stored struct {
	Socket
	// Marked is false for a socket that a release before 1.4 has written.
	Marked bool `json:",omitempty"`
}

func encode(all []Socket) ([]byte, error) {
	list := make([]stored, len(all))
	for i, x := range all {
		list[i] = stored{x, true}
	}

	return json.MarshalIndent(list, "", "  ")
}

// decode reads the file. Sockets from before 1.3 do not say whether a stack with the name of a preview was one. That
// preview may have ended, and its client must not be left without a seal, so the stack counts as a preview.
func decode(raw []byte) (all []Socket, _ error) {
	var list []stored
	if err := json.Unmarshal(raw, &list); err != nil {
		return nil, err
	}

	for _, x := range list {
		for _, stack := range x.Stacks {
			if _, recorded := x.Previews[stack]; x.Marked || recorded || !cluster.HasPreviewForm(stack) {
				continue
			}
			if x.Previews == nil {
				x.Previews = map[string]bool{}
			}
			x.Previews[stack] = true
		}
		all = append(all, x.Socket)
	}

	return all, nil
}
