//go:build root

// Package stacks tests deploys of Compose files, and whole applications.
package stacks

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
