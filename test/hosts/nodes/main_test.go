//go:build root

// Package nodes tests how nodes are installed, join, fail, leave and are restored.
package nodes

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
