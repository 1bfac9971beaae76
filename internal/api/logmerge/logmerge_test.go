package logmerge

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// source sends lines given as "SECOND TEXT". A text that ends in + continues in the next.
func source(key string, lines ...string) Source[string] {
	to := make(chan Line[string], len(lines))
	for _, l := range lines {
		var at int64
		text := ""
		if _, err := fmt.Sscanf(l, "%d %s", &at, &text); err != nil {
			panic(err)
		}
		to <- Line[string]{Time: time.Unix(at, 0), More: strings.HasSuffix(text, "+"), Size: len(l), Value: text}
	}
	close(to)
	return Source[string]{key, to}
}

func merged(t *testing.T, last int, sources ...Source[string]) string {
	t.Helper()
	var got []string
	if cut, err := Merge(sources, last, func(s string) error { got = append(got, s); return nil }); err != nil || cut {
		t.Error(cut, err)
	}
	return strings.Join(got, " ")
}

func TestLinesComeInTheOrderOfTime(t *testing.T) {
	for last, want := range map[int]string{-1: "a1 b1 b2+ b3 a2 c1 a3", 0: "", 2: "c1 a3", 4: "b2+ b3 a2 c1 a3", 9: "a1 b1 b2+ b3 a2 c1 a3"} {
		got := merged(t, last, source("a", "1 a1", "3 a2", "9 a3"), source("c", "3 c1"), source("b", "1 b1", "2 b2+", "5 b3"), source("d"))
		if got != want {
			t.Errorf("the last %d: %s, want %s", last, got, want)
		}
	}
	enough := errors.New("enough")
	if _, err := Merge([]Source[string]{source("a", "1 a", "2 b")}, -1, func(string) error { return enough }); !errors.Is(err, enough) {
		t.Errorf("got %v", err)
	}
}

// A tail equals the end of the full merge, however the lines are distributed.
func TestTailAppliesToTheMergedLog(t *testing.T) {
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 0))
		var logs [][]string
		for s := range 1 + r.IntN(5) {
			var times []int
			for range r.IntN(20) {
				times = append(times, r.IntN(15))
			}
			slices.Sort(times)
			var lines []string
			for i, at := range times {
				lines = append(lines, fmt.Sprintf("%d s%d-%d", at, s, i))
			}
			logs = append(logs, lines)
		}
		sources := func() (all []Source[string]) {
			for i, l := range logs {
				all = append(all, source(fmt.Sprint(i), l...))
			}
			return all
		}
		whole := strings.Fields(merged(t, -1, sources()...))
		last := r.IntN(30)
		got := strings.Fields(merged(t, last, sources()...))
		if want := whole[max(0, len(whole)-last):]; !slices.Equal(got, want) {
			t.Fatalf("seed %d: the last %d are %v of %v", seed, last, got, whole)
		}
	}
}

func TestTailBufferIsBounded(t *testing.T) {
	to := make(chan Line[int], 4)
	for i := range 4 {
		to <- Line[int]{Size: MaxTailBytes / 2, Value: i}
	}
	close(to)
	var got []int
	cut, err := Merge([]Source[int]{{"", to}}, 4, func(i int) error { got = append(got, i); return nil })
	if !cut || err != nil || !slices.Equal(got, []int{2, 3}) {
		t.Errorf("%v, cut %t, %v", got, cut, err)
	}
}
