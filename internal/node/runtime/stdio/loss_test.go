package stdio

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/disk/faultfs"
)

func openLog(t *testing.T, s Spec) *Log {
	t.Helper()
	l, err := OpenLog(s)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func appendLines(t *testing.T, l *Log, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		if err := l.Append(time.Now(), Stdout, fmt.Appendf(nil, "line %d\n", i)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestLostLinesAreMarked(t *testing.T) {
	const mark = "skep: 3 lines are missing here: no space left on device\n"
	for name, after := range map[string][]string{"the container goes on": {"line 5\n"}, "the container ends": nil} {
		path := filepath.Join(t.TempDir(), "log")
		l := openLog(t, Spec{Log: path})
		appendLines(t, l, 0, 2)
		if err := l.Flush(); err != nil {
			t.Fatal(err)
		}
		undo := faultfs.Fail(func(op, path string) error { return &os.PathError{Op: op, Path: path, Err: syscall.ENOSPC} })
		for i := 2; i < 5; i++ {
			if errors.Join(l.Append(time.Now(), Stdout, fmt.Appendf(nil, "line %d\n", i)), l.Flush()) == nil {
				t.Error("the full disk is not reported")
			}
		}
		undo()
		appendLines(t, l, 5, 5+len(after))
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		if got, want := texts(t, path), append([]string{"line 0\n", "line 1\n", mark}, after...); !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
}

func TestFirstLineAfterAPowerCutIsKept(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	if err := os.WriteFile(path, []byte(`{"log":"old\n"}`+"\n"+`{"log":"half`+"\x00\x00\x00"), 0o600); err != nil {
		t.Fatal(err)
	}
	l := openLog(t, Spec{Log: path})
	appendLines(t, l, 0, 1)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	want := []string{"old\n", "line 0\n"}
	if got := texts(t, path); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	if got := tailOf(t, path, 2); got != strings.Join(want, "") {
		t.Errorf("the last two lines: %q", got)
	}
}

// tailOf returns the text of a log's last n lines.
func tailOf(t *testing.T, path string, n int) string {
	t.Helper()
	r, err := OpenReader(path, n)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	var text strings.Builder
	for {
		e, err := r.Next()
		if errors.Is(err, io.EOF) {
			return text.String()
		}
		if err != nil {
			t.Fatal(err)
		}
		text.WriteString(e.Text)
	}
}

func TestTailCountsLinesNotParts(t *testing.T) {
	long := strings.Repeat("x", 9*MaxLine)
	for name, s := range map[string]Spec{
		"one file": {}, "rotated": {MaxSize: 3 * MaxLine, MaxFiles: 99}, "compressed": {MaxSize: 3 * MaxLine, MaxFiles: 99, Compress: true},
	} {
		for _, lines := range [][]string{{"a\n", "b\n", long + "\n", "c\n"}, {long + "y\n", "a\n", long}, {long + "\n", "no newline", "next run\n"}} {
			s.Log = filepath.Join(t.TempDir(), "log")
			l := openLog(t, s)
			for _, line := range lines {
				for part := range slices.Chunk([]byte(line), MaxLine) {
					if err := l.Append(time.Now(), Stdout, part); err != nil {
						t.Fatal(err)
					}
				}
			}
			if l.compressor != nil {
				l.compressor.done.Wait()
			}
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
			for n := range len(lines) + 2 {
				if got, want := tailOf(t, s.Log, n), strings.Join(lines[max(0, len(lines)-n):], ""); got != want {
					t.Errorf("%s: the last %d of %.5q have %d bytes, want %d", name, n, lines, len(got), len(want))
				}
			}
		}
	}
}
