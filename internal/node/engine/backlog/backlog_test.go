package backlog

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

// TestAllOutputArrivesInOrder writes more than fits in memory and on disk, with a reader that is at times
// slower and at times faster than the writer.
func TestAllOutputArrivesInOrder(t *testing.T) {
	for seed := range uint64(3) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		want := make([]byte, 2*fileChunk+1)
		rand.NewChaCha8([32]byte{byte(seed)}).Read(want)
		dir := t.TempDir()
		b := New(Config{Memory: 100_000, Disk: 3 << 20, Dir: dir})
		go func() {
			for left := want; len(left) > 0; {
				n := min(rnd.IntN(200_000)+1, len(left))
				if _, err := b.Write(left[:n]); err != nil {
					t.Error(err)
					break
				}
				left = left[n:]
			}
			b.End(io.EOF)
		}()
		var got bytes.Buffer
		buf := make([]byte, 5_001+seed*30_000)
		if _, err := io.CopyBuffer(struct{ io.Writer }{&got}, struct{ io.Reader }{b}, buf); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(got.Bytes(), want) {
			t.Fatalf("seed %d: got %d of %d bytes, or in the wrong order", seed, got.Len(), len(want))
		}
		if err := b.Close(); err != nil {
			t.Error(err)
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("left on disk: %v %v", left, err)
		}
	}
}

// TestAClientThatDoesNotReadIsDropped checks that the writer waits once, for StallTimeout, and that a reader
// that returns later gets an error.
func TestAClientThatDoesNotReadIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(Config{Memory: 1 << 10, Disk: 1 << 20, Dir: t.TempDir(), StallTimeout: 10 * time.Second})
		defer b.Close()
		began := time.Now()
		if _, err := b.Write(make([]byte, 1<<20)); err != nil || time.Since(began) > 0 {
			t.Fatalf("a write that fits took %v: %v; want no wait", time.Since(began), err)
		}
		go func() { // a slow reader is not dropped
			for range 5 {
				time.Sleep(9 * time.Second)
				_, _ = b.Read(make([]byte, 100))
			}
		}()
		_, err := b.Write(make([]byte, 2<<20))
		if !errors.Is(err, ErrSlow) || time.Since(began) != 55*time.Second {
			t.Errorf("dropped after %v: %v", time.Since(began), err)
		}
		if _, err := b.Write([]byte("x")); !errors.Is(err, ErrSlow) {
			t.Errorf("a later write: %v", err)
		}
		if _, err := b.Read(make([]byte, 100)); !errors.Is(err, ErrSlow) {
			t.Errorf("the reader: %v", err)
		}
	})
}

// TestFinalOutputDoesNotBlock checks that a full backlog accepts the remaining output of an exited source, up
// to a limit.
func TestFinalOutputDoesNotBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		over := make(chan struct{})
		b := New(Config{Memory: 1 << 10, SourceExited: func() <-chan struct{} { return over }})
		wrote := make(chan error)
		go func() {
			_, err := b.Write(make([]byte, 64<<10))
			wrote <- err
			_, err = b.Write(make([]byte, 2*maxAfterExit)) // another process keeps writing
			_, err2 := b.Write([]byte("x"))
			wrote <- errors.Join(err, err2)
		}()
		synctest.Wait()
		select {
		case err := <-wrote:
			t.Fatalf("a write to a full backlog returned %v, want it to block", err)
		default:
		}
		close(over)
		if err := <-wrote; err != nil {
			t.Error(err)
		}
		synctest.Wait()
		select {
		case err := <-wrote:
			t.Fatalf("a write over the final limit returned %v, want it to block", err)
		default:
		}
		b.Close()
		if err := <-wrote; !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("a writer whose reader has gone: %v", err)
		}
	})
}
