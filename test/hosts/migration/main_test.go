//go:build root

// Package migration tests the move from a real Docker to skep, and back.
package migration

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
