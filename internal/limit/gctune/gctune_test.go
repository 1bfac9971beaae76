package gctune

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestTheHeapGrowsWhileMuchIsAllocated(t *testing.T) {
	const mb = 1 << 20
	h := heap{percent: idlePercent}
	var total uint64
	for i, c := range []struct {
		rate, live uint64
		percent    int
		release    bool
	}{
		{1 * mb, 8 * mb, 100, false},
		{20 * mb, 8 * mb, 400, false},
		{20 * mb, 32 * mb, 200, false}, // 32 MB more, not 96
		{20 * mb, 3200 * mb, 101, false},
		{20 * mb, 0, 400, false},
		{1 * mb, 8 * mb, 400, false},
		{9 * mb, 8 * mb, 400, false}, // not calm yet
		{1 * mb, 8 * mb, 400, false},
		{0, 8 * mb, 400, false},
		{0, 8 * mb, 400, false},
		{0, 8 * mb, 400, false},
		{0, 8 * mb, 100, false}, // calm, and quiet for four seconds
		{0, 8 * mb, 100, true},
		{0, 8 * mb, 100, false},
		{3 * mb / 2, 2 * mb, 100, false},
		{0, 2 * mb, 100, false},
		{0, 2 * mb, 100, false},
		{0, 2 * mb, 100, false},
		{0, 2 * mb, 100, false},
		{0, 2 * mb, 100, false}, // 1.5 MB are below minRelease
		{mb / 4, 2 * mb, 100, false},
		{mb/2 + mb - 1, 2 * mb, 100, false},
		{mb / 2, 2 * mb, 100, false},
		{mb / 2, 2 * mb, 100, false},
		{0, 2 * mb, 100, false},
		{0, 2 * mb, 100, false},
		{0, 32 * mb, 100, false}, // 4 MB are less than a third of the live heap
		{0, 2 * mb, 100, true},
	} {
		total += c.rate
		if p, release := h.next(total, c.live); p != c.percent || release != c.release {
			t.Errorf("second %d: %d %%, release %v; want %d, %v", i, p, release, c.percent, c.release)
		}
	}
}

// percent returns the garbage collector's current percentage.
func percent() uint64 {
	now := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(now)
	return now[0].Value.Uint64()
}

// collect runs a garbage collection and waits until its cleanup has set the percentage.
func collect(t *testing.T, want uint64) {
	t.Helper()
	runtime.GC()
	for i := 0; percent() != want; i++ {
		if i == 1000 {
			t.Fatalf("after a collection %d %%, want %d", percent(), want)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func TestBriefLastsUntilTheFirstCollection(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(123))
	DelayFirstGC()
	if got := percent(); got != briefPercent {
		t.Errorf("at first %d %%", got)
	}
	collect(t, 123)
}

func TestBriefEndsWhatDelayedGCEnvironBegan(t *testing.T) {
	if got := DelayedGCEnviron([]string{"A=b", "GOGC=50"}); !slices.Equal(got, []string{"A=b", "GOGC=50"}) {
		t.Errorf("with GOGC set by the user: %q, want the environment unchanged", got)
	}
	_, value, _ := strings.Cut(DelayedGCEnviron([]string{"A=b"})[1], "=")
	t.Setenv("GOGC", value)
	defer debug.SetGCPercent(debug.SetGCPercent(briefPercent)) // as the Go runtime does at the start
	DelayFirstGC()
	if got, set := os.LookupEnv("GOGC"); set {
		t.Errorf("child processes get GOGC=%s", got)
	}
	collect(t, idlePercent)
}

func TestTheMemoryOfASmallStartIsReleased(t *testing.T) {
	h := heap{percent: idlePercent}
	var releases int
	for range 3 * calmAfter {
		if _, release := h.next(minRelease/2, 4<<20); release {
			releases++
		}
	}
	if releases != 1 {
		t.Errorf("%d releases, want 1", releases)
	}
}
