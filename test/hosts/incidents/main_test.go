//go:build root

// Package incidents breaks swarms that serve visitors, and checks that each incident heals or is reported once.
package incidents

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
