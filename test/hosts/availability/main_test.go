//go:build root

// Package availability takes servers away from a site that stores its data in examples/postgres-ha.
package availability

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
