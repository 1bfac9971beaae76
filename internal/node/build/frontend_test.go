package build

import (
	"strings"
	"testing"
)

func TestOnlyCoveredVersionsOfTheFrontendAreBuiltIn(t *testing.T) {
	for image, want := range map[string]bool{
		"docker/dockerfile":              true,
		"docker/dockerfile:1":            true,
		"docker.io/docker/dockerfile:1":  true,
		"docker/dockerfile:1.7":          true,
		"docker/dockerfile:1.4.3":        true,
		"docker/dockerfile:1.999":        false,
		"docker/dockerfile:2":            false,
		"docker/dockerfile:1.7-labs":     false,
		"docker/dockerfile:experimental": false,
		"hub.test/docker/dockerfile:1":   false,
		"other/frontend:1":               false,

		"docker/dockerfile:1@sha256:" + strings.Repeat("a", 64): false,
	} {
		if got := isBuiltIn(image); got != want {
			t.Errorf("%s: got %v", image, got)
		}
	}
}
