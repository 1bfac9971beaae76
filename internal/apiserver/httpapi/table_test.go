package httpapi

import (
	"slices"
	"strings"
	"testing"
)

// TestOnlyTheseRequestsReadWithAnotherMethod protects a role that may only read: a new route with POST, PUT or
// DELETE must not be open to it by mistake.
func TestOnlyTheseRequestsReadWithAnotherMethod(t *testing.T) {
	read := []string{"POST /containers/{id}/wait", "POST /swarm/backup", "POST /swarm/check", "POST /skep/paths",
		"POST /skep/dry-run", "POST /skep/stacks/{name}/dry-run"}
	for _, rt := range (&Server{}).routes() {
		if get := strings.HasPrefix(rt.pattern, "GET "); !get && (rt.effect == reads) != slices.Contains(read, rt.pattern) {
			t.Errorf("%s has the effect %s", rt.pattern, rt.effect)
		}
		if rt.pattern == "GET /containers/{id}/attach/ws" && rt.effect != writes {
			t.Errorf("%s sends input to a container, but has the effect %s", rt.pattern, rt.effect)
		}
	}
}
