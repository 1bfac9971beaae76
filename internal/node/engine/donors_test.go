package engine

import (
	"testing"
)

// After a reboot, the last run of a container has no shim.
func TestDonorWithoutAShimLendsNothing(t *testing.T) {
	if err := (donors{"db": &run{c: &Container{}}}).check(t.Context()); err == nil {
		t.Error("a container may join the namespaces of a run that has ended")
	}
}
