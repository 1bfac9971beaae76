package link

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
)

// A netlink dump that is interrupted by a change is repeated, without an error.
func TestInterruptedDumpIsRepeated(t *testing.T) {
	fault := errors.New("no such thing")
	for _, c := range []struct {
		interrupted int
		then        error
		asked       int
		want        error
	}{{0, nil, 1, nil}, {2, nil, 3, nil}, {1, fault, 2, fault}, {100, nil, dumpTries, nil}} {
		asked := 0
		all, err := dump(func() ([]int, error) {
			if asked++; asked <= c.interrupted {
				return []int{asked}, fmt.Errorf("list: %w", netlink.ErrDumpInterrupted)
			}
			return []int{asked}, c.then
		})
		if asked != c.asked || !errors.Is(err, c.want) || !slices.Equal(all, []int{asked}) {
			t.Errorf("%d times interrupted: asked %d times, %v, %v", c.interrupted, asked, all, err)
		}
	}
}
