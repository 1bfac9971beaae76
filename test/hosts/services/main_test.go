//go:build root

// Package services tests services, jobs and their tasks.
package services

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }
