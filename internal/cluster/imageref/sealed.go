package imageref

import (
	"cmp"
	"strings"
)

// Key returns how cluster.Stack.Images has an image: as its digest or, without one, as a full reference.
func Key(image string) string {
	if _, digest, pinned := strings.Cut(image, "@"); pinned {
		return digest
	}
	return cmp.Or(Full(image), image)
}
