//go:build root

package transfer

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// onward returns the pair that sends the copy of p to a third directory.
func (p *pair) onward() *pair {
	next := newPair(p.T, p.TempDir(), false)
	next.Source, next.Known = p.dest, p.After
	next.holes = false

	return next
}

func TestACopyIsSentOnByItsManifest(t *testing.T) {
	eachPair(t, func(p *pair) {
		p.allowCachedHoles()
		r, next := rand.New(rand.NewPCG(3, 0)), p.onward()

		for range 60 {
			for range r.IntN(30) {
				mutate(r, p.Source)
			}
			p.SkipHot = true
			p.pass(false)
			p.SkipHot = false
			p.finish()

			switch r.IntN(5) {
			case 0: // the receiver misses this pass
			case 1: // the sender has lost its manifest
				_, err := Describe(p.Context(), p.Point, next.dest, next.After)
				check(p, err)
				next.Before = next.After
				next.finish()
			default:
				next.finish()
			}
		}
	}, "copy", "copy xfs", "copy btrfs")
}

func TestOnlyChangedRangesOfACopyAreSentOn(t *testing.T) {
	eachPair(t, func(p *pair) {
		next := p.onward()
		p.write("large", 0, noise(1, 40<<20))
		p.finish()
		next.finish()

		for i := range int64(3) {
			p.write("large", (9+i*10)<<20, []byte("change"))
			p.finish()
			if stats := next.finish(); stats.Changed == 0 || stats.Changed > 8*blockSize {
				p.Errorf("%d bytes were sent for one changed page", stats.Changed)
			}
		}
	}, "copy ext4", "copy xfs", "copy btrfs")
}

func TestAPassSaysWhetherItsSourceWasModified(t *testing.T) {
	eachPair(t, func(p *pair) {
		p.minAge = 1 << 60 // all files are read again
		p.populate()
		p.finish()

		for name, change := range map[string]func(){
			"a write":   func() { p.write("large", 5, []byte("x")) },
			"a removal": func() { check(p, os.Remove(p.at("fifo"))) },
			"a mode":    func() { check(p, os.Chmod(p.at("dir"), 0o700)) },
		} {
			if p.pass(false).Modified {
				p.Errorf("it was modified before %s", name)
			}

			age()
			change()
			if !p.finish().Modified {
				p.Errorf("%s was not noticed", name)
			}
		}
	}, "copy ext4", "copy xfs", "copy btrfs")
}

func TestAHotFileIsReadOnlyInTheStillPass(t *testing.T) {
	p := newPair(t, mount(t, "ext4"), true)
	p.write("table", 0, noise(1, 1<<20))
	p.finish()

	age()
	p.write("table", 0, []byte("row"))
	p.SkipHot = true
	var stats Stats
	if names := opened(t, p.Source, func() { stats = p.pass(false) }); strings.Contains(names, "table") || !stats.Modified {
		t.Errorf("the pass has opened %q, and found %+v", names, stats)
	}

	p.SkipHot = false
	p.finish()
}

// applyPart applies the first n operations of a journal, as a replay does before a power cut.
func (p *pair) applyPart(journal []byte, n int) {
	in := newDecoder(p.Context(), bytes.NewReader(journal), streamFormat)
	_, err := trees{dest: p.dest}.within(p.Point, func(t trees) error {
		d, err := openDestination(p.Context(), t)
		defer d.close()
		d.replays = true

		for ; err == nil && n > 0 && len(d.dirs) > 0; n-- {
			var op operation
			if op, err = in.operation(); err == nil {
				err = d.apply(op)
			}
		}
		return err
	})
	check(p, err)
}

func TestAJournalIsReplayedAfterAnyInterruption(t *testing.T) {
	eachPair(t, func(p *pair) {
		r := rand.New(rand.NewPCG(5, 0))
		p.Still = true

		for range 80 {
			for range r.IntN(30) {
				mutate(r, p.Source)
			}

			var stream, journal bytes.Buffer
			_, err := p.send(p.Context(), &stream, p.minAge)
			check(p, err, Spool(&journal, &stream))
			p.Before = p.After

			for range r.IntN(3) {
				p.applyPart(journal.Bytes(), r.IntN(80))
			}
			_, err = Replay(p.Context(), p.Point, p.dest, &journal)
			check(p, err)

			if diff := cmp.Diff(describe(p, p.Source, false), describe(p, p.dest, false)); diff != "" {
				p.Fatalf("the trees differ (-source +destination):\n%s", diff)
			}
		}
	}, "send")
}

func TestACopyThatDiffersFromItsManifestIsNotSent(t *testing.T) {
	p := newPair(t, mount(t, ""), true)
	p.write("file", 0, []byte("data"))
	p.finish()

	check(t, os.WriteFile(filepath.Join(p.dest, "added"), nil, 0o600))
	_, err := p.onward().try(t.Context(), true)
	wantError(t, err, "differs from its manifest")
}
