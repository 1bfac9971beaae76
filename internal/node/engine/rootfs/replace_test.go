//go:build root

package rootfs

import (
	"archive/tar"
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// unpackBelow unpacks an archive into the directory root below dir.
func unpackBelow(t *testing.T, dir string, archive []byte) error {
	return View{Point: filepath.Join(dir, "point"), Root: bindOf(filepath.Join(dir, "root"))}.Enter(func() error {
		return Unpack(t.Context(), bytes.NewReader(archive), "/", UnpackOptions{})
	})
}

// tarOfText returns an archive in which each regular file has the given text.
func tarOfText(t *testing.T, text string, entries ...tar.Header) []byte {
	t.Helper()
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for _, h := range entries {
		h.Mode = 0o755
		if h.Typeflag == 0 {
			h.Size = int64(len(text))
		}
		if err := w.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write([]byte(text[:h.Size])); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

func TestCutArchiveLeavesNoFragment(t *testing.T) {
	needRoot(t)
	text := strings.Repeat("n", 512)
	for _, name := range []string{"old", "new"} {
		dir := t.TempDir()
		makeTree(t, dir, "point/", "root/old")
		archive := tarOfText(t, text, tar.Header{Name: "first"}, tar.Header{Name: name})
		if err := unpackBelow(t, dir, archive[:3*512+9]); err == nil {
			t.Errorf("%s: no error", name)
		}
		if got, want := contents(t, filepath.Join(dir, "root")), []string{"first=" + text, "old=root/old"}; !slices.Equal(got, want) {
			t.Errorf("cut in %s: the container has %.20q, want %.20q", name, got, want)
		}
	}
}

func TestUnpackReplacesFilesAndDirectories(t *testing.T) {
	needRoot(t)
	dir, then := t.TempDir(), time.Unix(1e9, 0)
	makeTree(t, dir, "point/", "root/file", "root/was/a/directory", "root/link -> file")
	err := unpackBelow(t, dir, tarOfText(t, "x",
		tar.Header{Name: "link"}, tar.Header{Name: "was"}, tar.Header{Name: "hard", Typeflag: tar.TypeLink, Linkname: "was"},
		tar.Header{Name: "dir/", Typeflag: tar.TypeDir, ModTime: then}, tar.Header{Name: "dir/last"}))
	if err != nil {
		t.Fatal(err)
	}
	if got, want := contents(t, filepath.Join(dir, "root")),
		[]string{"dir/", "dir/last=x", "file=root/file", "hard=x", "link=x", "was=x"}; !slices.Equal(got, want) {
		t.Errorf("the container has %q, want %q", got, want)
	}
	if fi, err := os.Stat(filepath.Join(dir, "root/dir")); err != nil || !fi.ModTime().Equal(then) {
		t.Errorf("the directory does not have the time of the archive: %v", err)
	}
}
