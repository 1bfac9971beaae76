package dashboard

import "testing"

func TestOneUserLeavesStreamsForOthers(t *testing.T) {
	l := newLimiter(8)
	fill := func(user string) (n int) {
		for l.enter(user) {
			n++
		}
		return n
	}
	if first, second := fill("shop"), fill("admin"); first != 4 || second != 2 {
		t.Errorf("the users got %d and %d streams, want 4 and 2", first, second)
	}
	for range 4 {
		l.leave("shop")
	}
	if n := fill(""); n != 6 {
		t.Errorf("the only user got %d streams, want the 6 that are free", n)
	}
}
