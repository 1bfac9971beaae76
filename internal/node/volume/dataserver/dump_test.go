package dataserver

import (
	"bytes"
	"compress/gzip"
	"testing"
)

func TestCompressedNothingIsABlankDump(t *testing.T) {
	for input, want := range map[string]bool{"": true, "a row": false} {
		var output bytes.Buffer
		w := gzip.NewWriter(&output)
		if _, err := w.Write([]byte(input)); err != nil || w.Close() != nil {
			t.Fatal(err)
		}
		if got := isBlank(output.Bytes()); got != want {
			t.Errorf("%q in %d bytes of gzip: blank is %t", input, output.Len(), got)
		}
	}
	if isBlank([]byte("twenty bytes of rows")) {
		t.Error("short text counts as blank")
	}
}
