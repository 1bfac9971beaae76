//go:build root

package transfer

import (
	"bytes"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

// stream returns a stream with valid checksums.
func stream(t testing.TB, fill func(*encoder)) []byte {
	var buf bytes.Buffer
	e := newEncoder(t.Context(), &buf, streamFormat)
	fill(e)
	check(t, e.close())
	return buf.Bytes()
}

// operations returns a stream of ops and the operation that ends a pass.
func operations(t testing.TB, ops ...operation) []byte {
	return stream(t, func(e *encoder) {
		for _, op := range append(ops, operation{code: opLeave, attrs: attrs{mode: unix.S_IFDIR | 0o755}}) {
			check(t, e.operation(op))
		}
	})
}

// receiver returns a function that receives a stream in an empty directory, and checks that nothing beside that
// directory changes.
func receiver(t *testing.T) func([]byte) error {
	dir, point := mount(t, "tmpfs", "size=16m"), t.TempDir()
	dest, outside := filepath.Join(dir, "dest"), filepath.Join(dir, "outside")
	check(t, os.Mkdir(outside, 0o755), os.WriteFile(outside+"/file", []byte("host"), 0o600))
	before := describe(t, outside, true)
	return func(data []byte) error {
		check(t, os.RemoveAll(dest), os.Mkdir(dest, 0o755))
		err := Receive(t.Context(), point, dest, bytes.NewReader(data))
		names, _ := os.ReadDir(dir)
		if diff := cmp.Diff(before, describe(t, outside, true)); diff != "" || len(names) != 2 {
			t.Fatalf("files outside of the destination changed: %v\n%s", names, diff)
		}
		return err
	}
}

func TestReceiveRefusesHostileOperations(t *testing.T) {
	receive := receiver(t)
	toDir := operation{code: opSymlink, name: "s", target: "../outside"}
	toFile := operation{code: opSymlink, name: "s", target: "../outside/file"}
	device := operation{code: opMknod, name: "s", offset: int64(unix.Mkdev(1, 3)), attrs: attrs{mode: unix.S_IFCHR}}
	fifo := operation{code: opMknod, name: "s", attrs: attrs{mode: unix.S_IFIFO}}
	large := slices.Repeat([]xattr{{"user.a", strings.Repeat("x", maxXattr)}}, maxXattrs/maxXattr+1)
	for _, c := range []struct {
		want string
		ops  []operation
	}{
		{"invalid name", []operation{{code: opEnter, name: ".."}}},
		{"invalid name", []operation{{code: opRemove, name: "."}}},
		{"invalid name", []operation{{code: opSetAttrs}}},
		{"invalid name", []operation{toDir, {code: opCreate, name: "s/new"}}},
		{"invalid name", []operation{{code: opLink, name: "l", target: "../outside/file"}}},
		{"invalid name", []operation{{code: opLink, name: "l", target: "/outside/file"}}},
		{"not between", []operation{{code: opMkdir, name: strings.Repeat("x", 256)}}},
		{"not between", []operation{{code: opSetAttrs, name: "s", attrs: attrs{xattrs: large}}}},
		{"not between", []operation{{code: opCreate, name: "f"}, {code: opWrite, offset: -1, data: []byte("x")}}},
		{"not between", []operation{{code: opClose + 1}}},
		{"not a directory", []operation{toDir, {code: opEnter, name: "s"}}},
		{"not a directory", []operation{toDir, {code: opLink, name: "l", target: "s/file"}}},
		{"file exists", []operation{toFile, {code: opCreate, name: "s"}}},
		{"not a regular file", []operation{toFile, {code: opOpen, name: "s"}}},
		{"not a regular file", []operation{device, {code: opOpen, name: "s"}}},
		{"not a regular file", []operation{fifo, {code: opOpen, name: "s"}}},
		{"another type", []operation{toFile, {code: opSetAttrs, name: "s", attrs: attrs{mode: unix.S_IFREG | 0o777}}}},
		{"out of order", []operation{{code: opWrite, data: []byte("x")}}},
		{"out of order", []operation{{code: opCreate, name: "f"}}},
		{"after the end", []operation{{code: opLeave, attrs: attrs{mode: unix.S_IFDIR}}}},
		{"nested more", slices.Repeat([]operation{{code: opMkdir, name: "d"}, {code: opEnter, name: "d"}}, maxDepth+1)},
	} {
		wantError(t, receive(operations(t, c.ops...)), c.want)
	}
}

func TestReceiveRefusesACutOrDamagedStream(t *testing.T) {
	receive, p := receiver(t), newPair(t, mount(t, ""), false)
	p.write("file", 0, noise(1, 3*frameSize))
	var buf bytes.Buffer
	_, err := p.Send(t.Context(), &buf)
	data, n := buf.Bytes(), frameSize+8
	check(t, err, receive(data))
	for _, at := range []int{0, 3, 4, 1000, n - 20, n, 2 * n, len(data) - 5, len(data) - 1} {
		wantError(t, receive(data[:at]), "unexpected EOF")
		damaged := slices.Clone(data)
		damaged[at] ^= 0x80
		wantError(t, receive(damaged), streamFormat)
	}
}

func TestReceiveReadsOnePassOnly(t *testing.T) {
	r := bytes.NewReader(append(operations(t), "next"...))
	check(t, Receive(t.Context(), t.TempDir(), mount(t, ""), r))
	if rest, _ := io.ReadAll(r); string(rest) != "next" {
		t.Errorf("%q is left", rest)
	}
}

// FuzzReceive changes operations and gives them valid checksums. The seeds are random changes of a valid pass.
func FuzzReceive(f *testing.F) {
	valid := operations(f,
		operation{code: opSymlink, name: "s", target: "../outside"}, operation{code: opCreate, name: "f"},
		operation{code: opWrite, data: []byte("data")}, operation{code: opPunch, offset: 1, length: 2},
		operation{code: opClose, length: 9}, operation{code: opOpen, name: "f"}, operation{code: opClose},
		operation{code: opSetAttrs, name: "f", attrs: attrs{mode: unix.S_IFREG, xattrs: []xattr{{"user.a", "b"}}}},
		operation{code: opMkdir, name: "d"}, operation{code: opEnter, name: "d"},
		operation{code: opLink, name: "l", target: "s"}, operation{code: opMknod, name: "p", attrs: attrs{mode: unix.S_IFIFO}},
		operation{code: opLeave, attrs: attrs{mode: unix.S_IFDIR}}, operation{code: opRemove, name: "d"},
	)
	valid = valid[4+1+len(streamFormat) : len(valid)-4]
	r := rand.New(rand.NewPCG(1, 0))
	for i := range 150 {
		seed := slices.Clone(valid)
		for range min(i, 1+r.IntN(2)) {
			seed[r.IntN(len(seed))] = []byte{byte(r.IntN(14)), byte(r.Int()), 's', '/'}[r.IntN(4)]
		}
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		err := receiver(t)(stream(t, func(e *encoder) { e.write(payload) }))
		if bytes.Equal(payload, valid) {
			check(t, err)
		}
	})
}
