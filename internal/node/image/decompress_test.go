package image

import (
	"bytes"
	"io"
	"os"
	"testing"
)

// eofWithData returns io.EOF together with its last data, as the body of a request does.
type eofWithData struct{ *bytes.Reader }

func (r eofWithData) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if r.Len() == 0 {
		err = io.EOF
	}
	return n, err
}

func TestAllStreamsOfAnXZFileAreRead(t *testing.T) {
	stream, err := os.ReadFile("testdata/image.tar.xz")
	if err != nil {
		t.Fatal(err)
	}
	size := func(streams int) int64 {
		r, err := Decompress(eofWithData{bytes.NewReader(bytes.Repeat(stream, streams))})
		if err != nil {
			t.Fatal(err)
		}
		n, err := io.Copy(io.Discard, r)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	if one, all := size(1), size(30); all != 30*one {
		t.Errorf("30 streams of %d bytes have %d", one, all)
	}
}
