package filelist

import (
	"archive/tar"
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"path"
	"slices"
	"strings"
)

// WhiteoutPrefix begins the name of a file in a layer that stands for the removal of the file with the rest of the name.
const WhiteoutPrefix = ".wh."

// WriteEntries reads a layer, and writes its entries in the form that ParseEntries reads: the length of the path as a
// varint, the path, the kind and the checksum.
func WriteEntries(to io.Writer, layer io.Reader) error {
	w := bufio.NewWriter(to)
	archive := tar.NewReader(layer)
	buffer := make([]byte, 256<<10)

	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return w.Flush()
		}
		if err != nil {
			return err
		}

		var content []byte
		if h.Typeflag == tar.TypeReg {
			hash := sha256.New()
			if _, err := io.CopyBuffer(hash, archive, buffer); err != nil {
				return err
			}
			content = hash.Sum(nil)
		}

		e := NewEntry(h, content)
		if name, removed := strings.CutPrefix(path.Base(h.Name), WhiteoutPrefix); removed {
			e = Entry{Path: path.Join(path.Dir(h.Name), name), Kind: Whiteout}
		}

		record := binary.AppendUvarint(w.AvailableBuffer(), uint64(len(e.Path)))
		record = append(record, e.Path...)
		record = append(record, byte(e.Kind))
		record = append(record, e.Sum[:]...)
		if _, err := w.Write(record); err != nil {
			return err
		}
	}
}

// ParseEntries reads what WriteEntries has written.
func ParseEntries(raw []byte) ([]Entry, error) {
	const tail = 1 + len(Sum{})

	var entries []Entry
	for len(raw) > 0 {
		length, n := binary.Uvarint(raw)
		if n <= 0 || length > uint64(len(raw)) || n+int(length)+tail > len(raw) {
			return nil, errors.New("invalid list of files")
		}

		end := n + int(length)
		entries = append(entries, Entry{Path: string(raw[n:end]), Kind: Kind(raw[end]), Sum: Sum(raw[end+1 : end+tail])})
		raw = raw[end+tail:]
	}

	return entries, nil
}

// Merge returns the list of an image that has the first keep of layers, the lowest first.
//
// The paths that the other layers have get the checksum zero, so that a layer which replaces those has them again. A file
// that is changed back would otherwise return to an earlier time, and web servers would answer 304 for it.
func Merge(layers [][]Entry, keep int) *List {
	replaced := map[string]bool{}
	for _, layer := range layers[keep:] {
		for _, e := range layer {
			replaced[e.Path] = true
		}
	}

	var merged []Entry
	above := map[string]bool{} // the paths of higher layers; true if they hide what is below the path
	for i, layer := range slices.Backward(layers[:keep]) {
		for _, e := range layer {
			if _, shadowed := above[e.Path]; shadowed || e.Kind == Whiteout || hasHiddenParent(e.Path, above) {
				continue
			}
			if replaced[e.Path] {
				e.Sum = Sum{}
			}
			merged = append(merged, e)
		}

		if i == 0 {
			break
		}
		for _, e := range layer {
			above[e.Path] = above[e.Path] || e.Kind != Directory
		}
	}

	return New(merged)
}

func hasHiddenParent(name string, hides map[string]bool) bool {
	for i := range len(name) {
		if name[i] == '/' && hides[name[:i]] {
			return true
		}
	}
	return false
}
