package image

import (
	"archive/tar"
	"bytes"
	"errors"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/cluster/imageref"
)

func TestUploadsHaveOnlyPlainFilesAndTheirChecksum(t *testing.T) {
	for _, c := range []struct {
		name                    string
		kind                    byte
		otherSum, layered, want bool
	}{
		{name: "files/a", kind: tar.TypeReg, want: true},
		{name: "files/a", kind: tar.TypeReg, otherSum: true},
		{name: "files/a", kind: tar.TypeBlock},
		{name: "files/../a", kind: tar.TypeReg},
		{name: "files/.wh.a", kind: tar.TypeReg},
		{name: "files/.wh.a", kind: tar.TypeReg, layered: true, want: true},
		{name: "files/.wh..wh..opq", kind: tar.TypeReg, layered: true},
		{name: "files/.wh...", kind: tar.TypeReg, layered: true},
		{name: "files/.wh.a/b", kind: tar.TypeReg, layered: true},
		{name: "etc", kind: tar.TypeDir},
	} {
		var layer bytes.Buffer
		w := tar.NewWriter(&layer)
		if err := errors.Join(w.WriteHeader(&tar.Header{Name: c.name, Typeflag: c.kind}), w.Close()); err != nil {
			t.Fatal(err)
		}
		f := imageref.Files{Layer: digest.FromBytes(layer.Bytes()), Size: int64(layer.Len())}
		if c.layered {
			f.Below = make([]imageref.Layer, 1)
		}
		if c.otherSum {
			f.Layer = digest.FromString("other")
		}
		if err := checkFiles(f, &layer); c.want && err != nil || !c.want && !errdefs.IsInvalidArgument(err) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
