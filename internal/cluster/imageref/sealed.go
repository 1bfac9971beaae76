package imageref

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// Key returns how cluster.Stack.Images has an image: as its digest or, without one, as a full reference.
func Key(image string) string {
	if _, digest, pinned := strings.Cut(image, "@"); pinned {
		return digest
	}
	return cmp.Or(Full(image), image)
}

// Allowed reports whether a sealed stack may use an image as it is found on a node.
func Allowed(r nodeapi.ImageRights, image string) bool {
	key := Key(image)
	return slices.Contains(r.Admitted, key) || slices.Contains(r.Listed, key)
}
