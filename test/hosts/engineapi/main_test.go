//go:build root

// Package engineapi tests containers and the Engine API, with real clients and with bad input.
package engineapi

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
