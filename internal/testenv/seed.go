package testenv

import (
	"cmp"
	"os"
	"strconv"
	"testing"
)

// Seed returns the seed of a test's random choices: SKEP_SEED, which the Makefile takes from the commit, or else 1.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("SKEP_SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatalf("SKEP_SEED: %v", err)
	}
	t.Logf("replay with SKEP_SEED=%d", seed)
	return seed
}
