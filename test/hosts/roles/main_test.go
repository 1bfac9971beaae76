//go:build root

// Package roles tests access to the API, and what clients with limited roles can and cannot do.
package roles

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
