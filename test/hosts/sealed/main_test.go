//go:build root

// Package sealed tests sealed stacks: their border, their builds and the daily work of their clients.
package sealed

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
