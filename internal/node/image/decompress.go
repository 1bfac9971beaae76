package image

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"errors"
	"io"

	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/xi2/xz"
)

var (
	bzip2Magic = []byte("BZh")
	xzMagic    = []byte("\xfd7zXZ\x00")
)

// Decompress reads an archive that is uncompressed or compressed with gzip, bzip2, xz or zstd. xz
// needs up to 64 MiB of memory, which is enough for its highest level.
func Decompress(packed io.Reader) (io.ReadCloser, error) {
	in := bufio.NewReader(packed)
	head, _ := in.Peek(len(xzMagic)) // shorter input is not compressed
	switch {
	case bytes.HasPrefix(head, bzip2Magic):
		return io.NopCloser(bzip2.NewReader(in)), nil
	case bytes.HasPrefix(head, xzMagic):
		r, err := xz.NewReader(lateEOF{in}, xz.DefaultDictMax)
		if err != nil {
			return nil, err
		}
		return io.NopCloser(r), nil
	}
	return compression.DecompressStream(in)
}

// lateEOF never returns io.EOF together with data. The xz reader would leave out the streams that begin in that data.
type lateEOF struct{ io.Reader }

func (r lateEOF) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if n > 0 && errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}
