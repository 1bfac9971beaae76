package stdio

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/disk/faultfs/filestest"
)

// fill writes lines from..to and waits until the compression is done.
func fill(t *testing.T, l *Log, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		if err := errors.Join(l.Append(time.Now(), Stdout, fmt.Appendf(nil, "line %d\n", i)), l.Flush()); err != nil {
			t.Fatal(err)
		}
	}
	l.compressor.done.Wait()
}

// TestCompressed: compression of rotated files is transparent to readers that read from the start, read the
// tail, or follow.
func TestCompressed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	l, err := OpenLog(Spec{Log: path, MaxSize: 500, MaxFiles: 30, Compress: true})
	if err != nil {
		t.Fatal(err)
	}
	follower, err := OpenReader(path, -1)
	if err != nil {
		t.Fatal(err)
	}
	defer follower.Close()
	const all = 100
	read := 0
	for i := range all {
		fill(t, l, i, i+1)
		if i%13 > 0 { // some files are compressed while they are read, others before
			continue
		}
		for {
			e, err := follower.Next()
			if errors.Is(err, io.EOF) {
				break
			}
			if want := fmt.Sprintf("line %d\n", read); err != nil || e.Text != want {
				t.Fatalf("%q, %v, want %q", e.Text, err, want)
			}
			read++
		}
		if read != i+1 {
			t.Fatalf("%d lines of %d", read, i+1)
		}
	}
	if packed, _ := filepath.Glob(path + ".*.gz"); len(packed) < 10 {
		t.Fatalf("compressed files = %v, want at least 10", packed)
	}
	if plain, _ := filepath.Glob(path + ".[0-9]"); len(plain) > 0 {
		t.Errorf("uncompressed rotated files = %v, want none", plain)
	}
	for tail := range all + 5 {
		r, err := OpenReader(path, tail)
		if err != nil {
			t.Fatal(err)
		}
		first := all - min(tail, all)
		for i := first; i < all; i++ {
			if e, err := r.Next(); err != nil || e.Text != fmt.Sprintf("line %d\n", i) {
				t.Fatalf("tail %d: %q, %v, want line %d", tail, e.Text, err, i)
			}
		}
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
}

// TestCompressingFails: whichever file operation fails, only lines that were refused are missing, and there
// are no more files than configured.
func TestCompressingFails(t *testing.T) {
	dir := t.TempDir()
	filestest.EachOnce(t, dir, func(t *testing.T, faulty func(func())) {
		sub, err := os.MkdirTemp(dir, "")
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(sub, "log")
		l, err := OpenLog(Spec{Log: path, MaxSize: 300, MaxFiles: 3, Compress: true})
		if err != nil {
			t.Fatal(err)
		}
		faulty(func() {
			for i := range 12 {
				_ = errors.Join(l.Append(time.Now(), Stdout, fmt.Appendf(nil, "line %02d\n", i)), l.Flush())
				l.compressor.done.Wait()
			}
		})
		fill(t, l, 12, 24)
		got := texts(t, path)
		if len(got) < 6 || !slices.IsSorted(got) || got[len(got)-1] != "line 23\n" {
			t.Fatalf("%q", got)
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
		if all, _ := filepath.Glob(path + "*"); len(all) > 3 {
			t.Errorf("%v", all)
		}
	})
}

// TestGzipBomb: a gzip bomb or a corrupt file neither exhausts memory nor hides the lines of the other files.
func TestGzipBomb(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	l, err := OpenLog(Spec{Log: path, MaxSize: 100, MaxFiles: 5, Compress: true})
	if err != nil {
		t.Fatal(err)
	}
	fill(t, l, 0, 4)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	var bomb bytes.Buffer
	z := gzip.NewWriter(&bomb)
	z.Comment = "1"
	for range 24 {
		if _, err := z.Write(bytes.Repeat([]byte(" "), 1<<20)); err != nil {
			t.Fatal(err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	good, err := os.ReadFile(path + ".2.gz")
	if err != nil {
		t.Fatal(err)
	}
	for name, data := range map[string][]byte{"a bomb": bomb.Bytes(), "half a file": good[:len(good)/2], "nonsense": []byte(strings.Repeat("x", 99)), "nothing": nil} {
		if err := os.WriteFile(path+".2.gz", data, 0o600); err != nil {
			t.Fatal(err)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		if got := texts(t, path); !slices.Equal(got, []string{"line 0\n", "line 2\n", "line 3\n"}) {
			t.Errorf("%s: %q", name, got)
		}
		r, err := OpenReader(path, 3)
		if err != nil {
			t.Fatal(err)
		}
		if e, err := r.Next(); err != nil {
			t.Errorf("%s: the tail is %q, %v", name, e.Text, err)
		}
		_ = r.Close()
		runtime.ReadMemStats(&after)
		if took := after.TotalAlloc - before.TotalAlloc; took > 48<<20 {
			t.Errorf("%s took %d bytes", name, took)
		}
	}
}
