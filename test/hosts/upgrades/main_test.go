//go:build root

// Package upgrades tests upgrades from released builds, and restarts of daemons under load.
package upgrades

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
