//go:build root

// Package data tests volumes, their plugins, backups and moves.
package data

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
