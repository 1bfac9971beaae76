//go:build root

// Package builds tests how images are built, stored, pushed and shared between nodes.
package builds

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
