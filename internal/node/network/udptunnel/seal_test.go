package udptunnel

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func keys(ids ...uint32) (all []cluster.DataKey) {
	for _, id := range ids {
		all = append(all, cluster.DataKey{ID: id, Key: bytes.Repeat([]byte{byte(id)}, 32)})
	}
	return all
}

// freshOpener returns an opener without earlier state.
func freshOpener(t testing.TB, keys ...cluster.DataKey) *opener {
	return openerWithMarks(t, filepath.Join(t.TempDir(), "heard"), keys...)
}

func openerWithMarks(t testing.TB, file string, keys ...cluster.DataKey) *opener {
	t.Helper()
	m, err := openMarks(file)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.close() })
	o := newOpener(7, m)
	o.set(keys)
	return o
}

// packets returns the sealed packets of a frame.
func packets(s *sealer, frame []byte, size int) (all [][]byte) {
	of := (len(frame) + size - 1) / size
	for i := range of {
		all = append(all, s.seal(nil, frame[i*size:min(len(frame), (i+1)*size)], i, of))
	}
	return all
}

func TestFramesArriveOnce(t *testing.T) {
	a, err := newSealer(7, keys(2)[0])
	if err != nil {
		t.Fatal(err)
	}
	b, _ := newSealer(7, keys(2)[0])
	o := freshOpener(t, keys(1, 2, 3)...)
	frame := bytes.Repeat([]byte("0123456789"), 500)
	take := func(p []byte) []byte {
		t.Helper()
		got, err := o.open(p)
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	of := packets(a, frame, 1400)
	for i, p := range of {
		if bytes.Contains(p, []byte("0123456789")) {
			t.Fatal("the packet contains plaintext")
		}
		take(packets(b, []byte("another sender's, in between"), 1400)[0])
		if got := take(p); i < len(of)-1 && got != nil || i == len(of)-1 && !bytes.Equal(got, frame) {
			t.Fatalf("after %d of %d pieces: %d bytes", i+1, len(of), len(got))
		}
	}
	for _, p := range of {
		if _, err := o.open(p); !errors.Is(err, errReplay) {
			t.Errorf("a replayed packet: %v, want errReplay", err)
		}
	}
	lost := packets(a, frame, 1400)
	for i, p := range lost {
		if i != 1 && take(p) != nil {
			t.Error("a frame was delivered without its second fragment")
		}
	}
	if got := take(packets(a, []byte("the next"), 1400)[0]); string(got) != "the next" {
		t.Errorf("after a loss: %q", got)
	}
}

// TestReplayIsRejectedAfterARestart: after a process is killed, the next one rejects the packets that the
// first received, and older ones. It accepts newer packets at once.
func TestReplayIsRejectedAfterARestart(t *testing.T) {
	file := filepath.Join(t.TempDir(), "heard")
	a, err := newSealer(7, keys(2)[0])
	if err != nil {
		t.Fatal(err)
	}
	b, _ := newSealer(7, keys(2)[0])
	o := openerWithMarks(t, file, keys(1, 2, 3)...)
	var was [][]byte
	for i := range 200 {
		p := packets(a, []byte("frame"), 1400)[0]
		was = append(was, bytes.Clone(p))
		if _, err := o.open(p); err != nil {
			t.Fatal(i, err)
		}
		o = openerWithMarks(t, file, keys(1, 2, 3)...) // the state in memory is lost
		for _, p := range was[max(0, i-70):] {
			if _, err := o.open(bytes.Clone(p)); !errors.Is(err, errReplay) {
				t.Fatalf("after %d: replay of an earlier packet gives %v, want errReplay", i, err)
			}
		}
	}
	for _, s := range []*sealer{a, b} {
		if got, err := o.open(packets(s, []byte("later"), 1400)[0]); string(got) != "later" {
			t.Errorf("%q, %v", got, err)
		}
	}
	o = openerWithMarks(t, file, keys(3, 4, 5)...)
	if len(o.marks.old) != 0 || len(o.marks.free) != maxSessions {
		t.Errorf("%d sessions of retired keys and %d free slots, want none and maxSessions", len(o.marks.old), len(o.marks.free))
	}
}

// TestPartialFramesAreBounded: however many senders leave a frame incomplete, only maxPartial frames are
// buffered, and those of the latest senders still arrive.
func TestPartialFramesAreBounded(t *testing.T) {
	o := freshOpener(t, keys(1)...)
	frame := bytes.Repeat([]byte("0123456789"), 500)
	var of [3 * maxPartial][][]byte
	for i := range of {
		s, err := newSealer(7, keys(1)[0])
		if err != nil {
			t.Fatal(err)
		}
		of[i] = packets(s, frame, 3000)
		if got, err := o.open(of[i][0]); err != nil || got != nil {
			t.Fatal(got, err)
		}
	}
	held := 0
	for _, s := range o.sessions {
		if s.frame != nil {
			held++
		}
	}
	first, err1 := o.open(of[0][1])
	last, err2 := o.open(of[len(of)-1][1])
	if held != maxPartial || first != nil || !bytes.Equal(last, frame) || err1 != nil || err2 != nil {
		t.Errorf("%d frames are held; of the first %d bytes, %v, of the last %d, %v", held, len(first), err1, len(last), err2)
	}
}

func TestInvalidPacketsAreRejected(t *testing.T) {
	s, err := newSealer(7, keys(2)[0])
	if err != nil {
		t.Fatal(err)
	}
	o := freshOpener(t, keys(1, 2, 3)...)
	good := packets(s, []byte("frame"), 1400)[0]
	for i := range good {
		bad := bytes.Clone(good)
		bad[i] ^= 1
		if got, err := o.open(bad); err == nil {
			t.Errorf("a packet with byte %d changed was opened as %q", i, got)
		}
		if _, err := o.open(bytes.Clone(good[:i])); err == nil {
			t.Errorf("a packet truncated to %d bytes was opened", i)
		}
	}
	if len(o.sessions) != 0 {
		t.Errorf("invalid packets created %d sessions", len(o.sessions))
	}
	if got, err := o.open(good); string(got) != "frame" {
		t.Errorf("%q, %v", got, err)
	}
	o.set(keys(3, 4, 5))
	if _, err := o.open(packets(s, []byte("late"), 1400)[0]); !errors.Is(err, errClosed) || len(o.sessions) != 0 {
		t.Errorf("a packet with a retired key: %v, want errClosed", err)
	}
}

// TestWindow compares the replay window with a list of all numbers seen.
func TestWindow(t *testing.T) {
	var w window
	was, top := map[uint64]bool{}, uint64(0)
	for range 200000 {
		n := top + uint64(rand.IntN(200)) - min(top, uint64(rand.IntN(3000)))
		if rand.IntN(2000) == 0 {
			n += uint64(rand.IntN(20000))
		}
		if n == 0 {
			continue
		}
		if has := w.has(n); has != was[n] && (!has || top-n < (windowWords-1)*64) {
			t.Fatalf("%d of %d: %v", n, top, has)
		}
		if !w.has(n) {
			w.add(n)
			was[n], top = true, max(top, n)
		}
	}
}

// BenchmarkCipher measures only sealing and opening: a large frame, packet by packet.
func BenchmarkCipher(b *testing.B) {
	s, err := newSealer(7, keys(2)[0])
	if err != nil {
		b.Fatal(err)
	}
	o, frame, out := freshOpener(b, keys(2)...), make([]byte, 60000), []byte{}
	b.SetBytes(int64(len(frame)))
	for b.Loop() {
		const size = 1428
		of := (len(frame) + size - 1) / size
		for i := range of {
			out = s.seal(out[:0], frame[i*size:min(len(frame), (i+1)*size)], i, of)
			if _, err := o.open(out); err != nil {
				b.Fatal(err)
			}
		}
	}
}

func FuzzOpen(f *testing.F) {
	s, err := newSealer(7, keys(2)[0])
	if err != nil {
		f.Fatal(err)
	}
	f.Add(packets(s, []byte("frame"), 1400)[0])
	o := freshOpener(f, keys(1)...)
	f.Fuzz(func(t *testing.T, p []byte) {
		if got, err := o.open(p); err == nil {
			t.Errorf("%x opens: %x", p, got)
		}
	})
}
