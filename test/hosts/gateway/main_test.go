//go:build root

// Package gateway tests routes, certificates, logins and scaling by requests.
package gateway

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
