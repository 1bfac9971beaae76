//go:build root

// Package nemesis tests hosts that are broken on purpose: power cuts, partitions, full and damaged disks, and clones.
package nemesis

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
