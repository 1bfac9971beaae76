package testenv

import (
	"os"
	"slices"
	"strconv"
	"testing"
)

// Seed returns the seed of a test's random choices: SKEP_SEED, or else 1. Only `make test-long` and `make sim` draw new
// ones, so that a change does not fail for a fault that was there before it.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed := number(t, "SKEP_SEED", 1)
	t.Logf("replay with SKEP_SEED=%d", seed)

	return seed
}

// Seeds returns count seeds from Seed on, or as many as SKEP_SEEDS says. Unless SKEP_SEED is set, they are followed by
// regressions, the seeds that have found a fault in this test.
func Seeds(t testing.TB, count uint64, regressions ...uint64) []uint64 {
	t.Helper()
	first := number(t, "SKEP_SEED", 1)

	var seeds []uint64
	for n := range number(t, "SKEP_SEEDS", count) {
		seeds = append(seeds, first+n)
	}
	if os.Getenv("SKEP_SEED") != "" {
		return seeds
	}

	seeds = append(seeds, regressions...)
	slices.Sort(seeds)

	return slices.Compact(seeds)
}

// number returns the value of an environment variable, or fallback if it is empty.
func number(t testing.TB, name string, fallback uint64) uint64 {
	t.Helper()
	if os.Getenv(name) == "" {
		return fallback
	}

	n, err := strconv.ParseUint(os.Getenv(name), 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}

	return n
}
