//go:build root

// Package manual types the commands on the pages of docs, and checks their effect.
package manual

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
