//go:build root

// Package networking tests overlay networks, the routing mesh, DNS and the network between hosts.
package networking

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
