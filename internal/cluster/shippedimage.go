package cluster

import "strings"

// ShippedImage is the name of the image that is part of skep.
const ShippedImage = "skep/whoami"

// OwnBuild returns the reference of a shipped image without its digest, because versions of skep
// have different builds of it. Other references are returned unchanged.
func OwnBuild(ref string) string {
	name, _, pinned := strings.Cut(ref, "@")
	if repository, _, _ := strings.Cut(name, ":"); pinned && (repository == ShippedImage || repository == GatewayImage) {
		return name
	}
	return ref
}
