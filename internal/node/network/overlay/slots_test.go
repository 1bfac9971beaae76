package overlay

import (
	"net/netip"
	"testing"
)

// TestSpread: tasks get slots in proportion to their share, and keep them when another task leaves.
func TestSpread(t *testing.T) {
	tasks := func(from, n int) (all []netip.Addr) {
		for i := range n {
			all = append(all, netip.AddrFrom4([4]byte{10, 0, byte((from + i) >> 8), byte(from + i)}))
		}
		return all
	}
	count := func(slots []netip.Addr) map[netip.Addr]int {
		by := map[netip.Addr]int{}
		for _, a := range slots {
			by[a]++
		}
		return by
	}
	old, canary := tasks(1, 9), tasks(50, 3)
	slots := spread([]part{{90, old}, {10, canary}})
	by, new := count(slots), 0
	for _, a := range canary {
		new += by[a]
	}
	if part := float64(new) / float64(len(slots)); part < 0.09 || part > 0.11 || len(by) != 12 {
		t.Errorf("the canary's share is %.3f, want about 0.1: %v", part, by)
	}
	for _, n := range []int{2, 20, 300} {
		all := tasks(1, n)
		before, after := spread([]part{{100, all}}), spread([]part{{100, all[1:]}})
		moved := 0
		for i := range before {
			if before[i] != after[i] && before[i] != all[0] {
				moved++
			}
		}
		if most := len(before) / 4; moved > most {
			t.Errorf("removing one of %d tasks moved %d of %d other slots, want at most a quarter", n, moved, len(before))
		}
	}
	if by := count(spread([]part{{100, tasks(1, 5000)}})); len(by) != 5000 {
		t.Errorf("%d of 5000 tasks have slots", len(by))
	}
}
