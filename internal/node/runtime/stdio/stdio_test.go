package stdio

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/disk/faultfs/filestest"
)

func TestURI(t *testing.T) {
	want := Spec{Log: "/a b/c?d&e.log", MaxSize: 123, MaxFiles: 4, Attrs: `{"a":"b&c #\n"}`, Socket: "/s#x", Exit: "/e"}
	got, ok, err := ParseURI(want.URI())
	if err != nil || !ok || got != want {
		t.Errorf("%+v %v %v", got, ok, err)
	}
	for _, other := range []string{"", "/run/fifo", "file:///x"} {
		if _, ok, err := ParseURI(other); ok || err != nil {
			t.Errorf("foreign URI %q was recognized: %v", other, err)
		}
	}
	if _, _, err := ParseURI("skep:?max-size=x"); err == nil {
		t.Error("an invalid max-size is accepted")
	}
}

// TestReadWhileWritten interleaves reads with writes and rotations in every order: no line that is still on
// disk is missed or duplicated.
func TestReadWhileWritten(t *testing.T) {
	for step := 1; step < 40; step++ {
		path := filepath.Join(t.TempDir(), "log")
		l, err := OpenLog(Spec{Log: path, MaxSize: 1000, MaxFiles: 50})
		if err != nil {
			t.Fatal(err)
		}
		r, err := OpenReader(path, -1)
		if err != nil {
			t.Fatal(err)
		}
		read := 0
		drain := func() {
			for {
				e, err := r.Next()
				if errors.Is(err, io.EOF) {
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				if want := fmt.Sprintf("line %d\n", read); e.Text != want {
					t.Fatalf("step %d: got %q, want %q", step, e.Text, want)
				}
				read++
			}
		}
		for i := range 200 {
			if err := l.Append(time.Now(), Stdout, fmt.Appendf(nil, "line %d\n", i)); err != nil {
				t.Fatal(err)
			}
			if i%step == 0 {
				if err := l.Flush(); err != nil {
					t.Fatal(err)
				}
				drain()
			}
		}
		if err := l.Flush(); err != nil {
			t.Fatal(err)
		}
		drain()
		if read != 200 {
			t.Errorf("step %d: %d lines", step, read)
		}
		if err := errors.Join(r.Close(), l.Close()); err != nil {
			t.Error(err)
		}
	}
}

// TestLogSurvivesFileErrors fails each file operation, in the middle of a line or at a rotation. Only the
// refused lines are missing.
func TestLogSurvivesFileErrors(t *testing.T) {
	for _, kept := range []int{1, 2, 4} {
		dir := t.TempDir()
		filestest.EachOnce(t, dir, func(t *testing.T, faulty func(func())) {
			sub, err := os.MkdirTemp(dir, "")
			if err != nil {
				t.Fatal(err)
			}
			path := filepath.Join(sub, "log")
			l, err := OpenLog(Spec{Log: path, MaxSize: 300, MaxFiles: kept})
			if err != nil {
				t.Fatal(err)
			}
			write := func(i int) error {
				return errors.Join(l.Append(time.Now(), Stdout, fmt.Appendf(nil, "line %d\n", i)), l.Flush())
			}
			faulty(func() {
				for i := range 6 {
					_ = write(i) // what is refused is lost
				}
			})
			for i := 6; i < 9; i++ {
				if err := write(i); err != nil {
					t.Fatal(err)
				}
			}
			got := slices.DeleteFunc(texts(t, path), func(s string) bool { return strings.HasPrefix(s, "skep: ") })
			if len(got) < min(kept, 2) || !slices.IsSorted(got) || got[len(got)-1] != "line 8\n" || kept > 1 && !slices.Contains(got, "line 6\n") {
				t.Fatalf("%d files: %q", kept, got)
			}
			if err := l.Close(); err != nil {
				t.Error(err)
			}
			if all, _ := filepath.Glob(path + "*"); len(all) > kept {
				t.Errorf("%d files: %v", kept, all)
			}
		})
	}
}

// texts returns all lines of a log.
func texts(t *testing.T, path string) (got []string) {
	t.Helper()
	r, err := OpenReader(path, -1)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	for {
		e, err := r.Next()
		if errors.Is(err, io.EOF) {
			return got
		}
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, e.Text)
	}
}

// TestBlockedRotation: if a file cannot be renamed, the log continues in it, and retries lose no older lines.
func TestBlockedRotation(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	if err := os.MkdirAll(path+".1/x", 0o700); err != nil {
		t.Fatal(err)
	}
	l, err := OpenLog(Spec{Log: path, MaxSize: 300, MaxFiles: 2})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for i := range 10 {
		_ = l.Append(time.Now(), Stdout, fmt.Appendf(nil, "line %d\n", i)) // reports the failed rotation
		if err := l.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.RemoveAll(path + ".1"); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(l.Append(time.Now(), Stdout, []byte("x\n")), l.Flush()); err != nil {
		t.Fatal(err)
	}
	if got := texts(t, path); len(got) != 11 {
		t.Errorf("%q", got)
	}
}

func TestFormat(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	l, err := OpenLog(Spec{Log: path})
	if err != nil {
		t.Fatal(err)
	}
	at := time.Date(2026, 1, 2, 3, 4, 5, 600, time.UTC)
	if err := errors.Join(l.Append(at, Stderr, []byte("a \"q\" \x00\xff<\n")), l.Close()); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(path)
	want := `{"log":"a \"q\" \u0000` + "\ufffd" + `\u003c\n","stream":"stderr","time":"2026-01-02T03:04:05.0000006Z"}` + "\n"
	if err != nil || string(got) != want {
		t.Errorf("got  %swant %s", got, want)
	}
}

// TestFastPathsMatchJSON: the fast paths for writing and reading agree with encoding/json.
func TestFastPathsMatchJSON(t *testing.T) {
	lines := []string{"", "\n", "plain ~ text\n", "no end", "a\nb", "\"", `\`, "<&>\n", "\x7f\x00\t", "\u2028é\xff\n", "\r\n"}
	for c := range 256 {
		lines = append(lines, string([]byte{'a', byte(c), '\n'}))
	}
	for _, line := range lines {
		want, err := json.Marshal(line)
		if got := appendText(nil, []byte(line)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%q: %s; want %s, %v", line, got, want, err)
		}
		logged := fmt.Sprintf(`{"log":%s,"stream":"stderr","time":"2026-01-02T03:04:05.000006Z"}`+"\n", want)
		var as struct{ Log string }
		if err := json.Unmarshal([]byte(logged), &as); err != nil {
			t.Fatal(err)
		}
		at := time.Date(2026, 1, 2, 3, 4, 5, 6000, time.UTC)
		if e, ok := decode([]byte(logged)); !ok || e.Text != as.Log || e.Stream != "stderr" || !e.Time.Equal(at) {
			t.Errorf("%s is read as %+v", logged, e)
		}
	}
}

func TestAttrs(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	l, err := OpenLog(Spec{Log: path, Attrs: `{"tier":"front"}`})
	if err != nil {
		t.Fatal(err)
	}
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	if err := errors.Join(l.Append(at, Stdout, []byte("x\n")), l.Close()); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(path)
	if want := `{"log":"x\n","stream":"stdout","attrs":{"tier":"front"},"time":"2026-01-02T03:04:05Z"}` + "\n"; err != nil || string(got) != want {
		t.Errorf("got  %swant %s", got, want)
	}
	r, err := OpenReader(path, -1)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	e, err := r.Next()
	if diff := cmp.Diff(Entry{Time: at, Stream: "stdout", Text: "x\n", Attrs: map[string]string{"tier": "front"}}, e); err != nil || diff != "" {
		t.Error(err, diff)
	}
}

// TestOutput copies two streams to the log and a client.
func TestOutput(t *testing.T) {
	dir, err := os.MkdirTemp("", "stdio")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	spec := Spec{Log: filepath.Join(dir, "log"), MaxFiles: 1, Socket: filepath.Join(dir, "o")}
	o, err := OpenOutput(spec, nil)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := Attach(t.Context(), spec.Socket)
	if err != nil {
		t.Fatal(err)
	}
	wakes, err := Watch(t.Context(), spec.Socket)
	if err != nil {
		t.Fatal(err)
	}
	long := strings.Repeat("x", 3*MaxLine+5) + "\n"
	o.Run(io.NopCloser(strings.NewReader("one\n"+long+"unfinished")), io.NopCloser(strings.NewReader("err\n")))
	var out, errs bytes.Buffer
	if err := Split(conn, &out, &errs); err != nil {
		t.Fatal(err)
	}
	if out.String() != "one\n"+long+"unfinished" || errs.String() != "err\n" {
		t.Errorf("client: %d bytes, %q", out.Len(), errs.String())
	}
	for wakes.Wake() == nil { // until the output ends
	}
	o.Wait(10 * time.Second)
	r, err := OpenReader(spec.Log, -1)
	if err != nil {
		t.Fatal(err)
	}
	var texts []string
	for {
		e, err := r.Next()
		if err != nil {
			break
		}
		if e.Stream == "stdout" {
			texts = append(texts, e.Text)
		}
	}
	x := strings.Repeat("x", MaxLine)
	if d := cmp.Diff([]string{"one\n", x, x, x, "xxxxx\n", "unfinished"}, texts); d != "" {
		t.Error(d)
	}
	if _, err := os.Stat(spec.Socket); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("socket left: %v", err)
	}
}

// TestAttachGivesUp: a suspended shim accepts a connection but never answers.
func TestAttachGivesUp(t *testing.T) {
	dir, err := os.MkdirTemp("", "stdio")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	ln, err := net.Listen("unix", filepath.Join(dir, "o"))
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	go func() {
		if c, err := ln.Accept(); err == nil {
			defer c.Close()
			leave()
			<-t.Context().Done()
		}
	}()
	if _, err := Attach(ctx, ln.Addr().String()); err == nil {
		t.Error("Attach succeeded, want it to give up")
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte(`{"log":"a\n","stream":"stdout","time":"2026-01-02T03:04:05Z"}`))
	f.Add([]byte("{"))
	f.Fuzz(func(t *testing.T, line []byte) { decode(line) })
}

// FuzzTail checks that a tail is the end of the whole log, whatever the file contains.
func FuzzTail(f *testing.F) {
	f.Add([]byte(`{"log":"a"}`+"\nb\n"+`{"log":"c"}`+"\n"), 1)
	f.Add([]byte("a"), 1)
	f.Fuzz(func(t *testing.T, data []byte, n int) {
		if n < 0 || n > 100 {
			return
		}
		path := filepath.Join(t.TempDir(), "f")
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		all, got := texts(t, path), tailOf(t, path, n)
		if !strings.HasSuffix(strings.Join(all, ""), got) || n > bytes.Count(data, []byte("\n")) && got != strings.Join(all, "") {
			t.Errorf("%q tail %d: %q", data, n, got)
		}
	})
}
