//go:build root

// Package operations tests what shows an operator the state of a swarm: alerts, the dashboard, logs and diagnoses.
package operations

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
