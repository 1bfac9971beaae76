package plugin

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
)

const volumeInterface = `"interface": {"socket": "s.sock", "types": ["docker.volumedriver/1.0"]}`

func archiveOf(t testing.TB, config string, more ...tar.Header) []byte {
	t.Helper()
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	err := w.WriteHeader(&tar.Header{Name: "./rootfs/file", Mode: 0o644})
	for _, h := range more {
		err = errors.Join(err, w.WriteHeader(&h))
	}
	err = errors.Join(err, w.WriteHeader(&tar.Header{Name: "config.json", Size: int64(len(config))}))
	_, written := io.WriteString(w, config)
	if err := errors.Join(err, written, w.Close()); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

func TestWhatCannotBeHonouredIsRefusedByName(t *testing.T) {
	const ok = volumeInterface + ","
	for config, want := range map[string]string{
		`"interface": {"socket": "s", "types": ["docker.volumedriver/1.0", "docker.authz/1.0"]}`: "docker.authz/1.0",
		`"interface": {"socket": "s"}`:                                                 "no type",
		`"interface": {"socket": "../s", "types": ["docker.logdriver/1.0"]}`:           `"../s"`,
		ok + `"network": {"type": "overlay"}`:                                          `"overlay"`,
		ok + `"propagatedMount": "/"`:                                                  "propagated mount",
		ok + `"mounts": [{"destination": "/p", "type": "proc"}]`:                       `"proc"`,
		ok + `"mounts": [{"destination": "/p", "type": "bind", "options": ["idmap"]}]`: `"idmap"`,
		ok + `"description": "` + strings.Repeat("x", 70_000) + `"`:                    "more than",
	} {
		_, err := splitArchive(bytes.NewReader(archiveOf(t, "{"+config+"}")), io.Discard)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.100s: %v", config, err)
		}
	}
}

func TestArchiveYieldsOnlyItsRootFileSystem(t *testing.T) {
	var out bytes.Buffer
	archive := archiveOf(t, "{"+volumeInterface+"}", tar.Header{Name: "Makefile"}, tar.Header{Name: "rootfs/../other"},
		tar.Header{Name: "rootfs/hard", Typeflag: tar.TypeLink, Linkname: "rootfs/file"})
	if _, err := splitArchive(bytes.NewReader(archive), &out); err != nil {
		t.Fatal(err)
	}
	var got []string
	for r := tar.NewReader(&out); ; {
		h, err := r.Next()
		if err != nil {
			break
		}
		got = append(got, h.Name+">"+h.Linkname)
	}
	if want := []string{"file>", "hard>file"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// FuzzArchive: an accepted archive has a configuration whose own privileges suffice, and which makes a container.
func FuzzArchive(f *testing.F) {
	f.Add(archiveOf(f, `{`+volumeInterface+`, "mounts": [{"destination": "/p", "type": "bind"}], "linux": {"devices": [{}]}}`))
	f.Fuzz(func(t *testing.T, archive []byte) {
		c, err := splitArchive(bytes.NewReader(archive), io.Discard)
		if err != nil {
			return
		}
		rec := record{Config: *c}
		_, err = newInstance(&Store{}, rec).request(rec)
		if err := errors.Join(err, checkGranted(c, privilegesOf(c))); err != nil {
			t.Error(err)
		}
	})
}
