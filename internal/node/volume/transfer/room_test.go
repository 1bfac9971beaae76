//go:build root

package transfer

import (
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestMeasureForetellsTheSpaceOfACopy(t *testing.T) {
	eachPair(t, func(p *pair) {
		p.populate()
		p.write("reserved", 0, nil)
		f, err := os.OpenFile(p.at("reserved"), os.O_WRONLY, 0)
		check(p, err, unix.Fallocate(int(f.Fd()), 0, 0, 4<<20), f.Close(), os.Link(p.at("large"), p.at("large2")))
		reflinks := p.local && CanReflink(p.dest, p.Source)
		if want := p.local && !strings.HasSuffix(p.Name(), "ext4"); reflinks != want {
			p.Errorf("reflinks: %t", reflinks)
		}
		space, err := Measure(p.Context(), p.Point, p.Source, reflinks)
		check(p, err)
		want := int64(5 * diskBlock) // two directories and three small files
		if !reflinks {
			want += 1<<20 + 4*diskBlock // large and sparse
		}
		if copied := p.pass(true).Space; space != want || copied != want {
			p.Errorf("measured %d, copied %d, want %d", space, copied, want)
		}
		check(p, os.Chmod(p.at("large"), 0o600)) // the next pass reads it again, and finds the same data
		if again := p.pass(true).Space; again != want {
			p.Errorf("the unchanged copy takes %d, want %d", again, want)
		}
	}, "copy ext4", "send xfs", "copy xfs", "copy btrfs")
}
