package checkout

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"os"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/packfile"
	"github.com/go-git/go-git/v5/plumbing/storer"
)

var errPackTooLarge = errors.New("the pack is too large to unpack")

// objectStore has the objects of a pack, unpacked into one scratch file. go-git's own stores would hold each object in
// memory, and stream wrong content after a delta copies from an earlier offset of its base.
type objectStore struct {
	storer.EncodedObjectStorer // nil, since the decoders of package object only call EncodedObject

	scratch    *os.File
	out        *bufio.Writer // appends to scratch
	used, room int64         // bytes of scratch
	byID       map[plumbing.Hash]*scratchObject
}

// newObjectStore returns a store that writes at most room bytes to an empty file.
func newObjectStore(scratch *os.File, room int64) *objectStore {
	return &objectStore{scratch: scratch, out: bufio.NewWriterSize(scratch, 64<<10), room: room, byID: map[plumbing.Hash]*scratchObject{}}
}

// scratchObject is an object in the scratch file. Until a delta is applied, it has no id and its content is the delta.
type scratchObject struct {
	plumbing.EncodedObject // nil, since it is only read

	id      plumbing.Hash
	kind    plumbing.ObjectType
	offset  int64 // in the pack
	content *io.SectionReader
}

func (o *scratchObject) Hash() plumbing.Hash       { return o.id }
func (o *scratchObject) Type() plumbing.ObjectType { return o.kind }
func (o *scratchObject) Size() int64               { return o.content.Size() }

func (o *scratchObject) Reader() (io.ReadCloser, error) {
	return io.NopCloser(io.NewSectionReader(o.content, 0, o.Size())), nil
}

// EncodedObject implements storer.EncodedObjectStorer. The decoders of package object check the type.
func (s *objectStore) EncodedObject(_ plumbing.ObjectType, id plumbing.Hash) (plumbing.EncodedObject, error) {
	if o := s.byID[id]; o != nil {
		return o, nil
	}

	return nil, plumbing.ErrObjectNotFound
}

// deltaBase names the base of a delta, either by its offset in the pack or by its id.
type deltaBase struct {
	offset int64
	id     plumbing.Hash
}

// unpack reads a pack of at most maxObjects. It computes the id of each object from its content.
func (s *objectStore) unpack(ctx context.Context, pack io.Reader, maxObjects int) error {
	scanner := packfile.NewScanner(pack)
	_, count, err := scanner.Header()
	if err != nil {
		return err
	}
	if int64(count) > int64(maxObjects) {
		return errPackTooLarge
	}

	var whole []*scratchObject
	deltas := map[deltaBase][]*scratchObject{}
	for range count {
		h, err := scanner.NextObjectHeader()
		if err != nil {
			return err
		}

		o := &scratchObject{kind: h.Type, offset: h.Offset}
		err = s.add(o, h.Length, func(w io.Writer) (int64, error) {
			n, _, err := scanner.NextObject(w)
			return n, err
		})
		if err != nil {
			return err
		}

		if base := (deltaBase{h.OffsetReference, h.Reference}); h.Type.IsDelta() {
			deltas[base] = append(deltas[base], o)
		} else {
			whole = append(whole, o)
		}
	}

	if _, err := scanner.Checksum(); err != nil {
		return err
	}

	return cmp.Or(s.applyDeltas(ctx, whole, deltas), s.out.Flush())
}

// applyDeltas applies the deltas whose bases are among the whole objects, or result from other deltas.
func (s *objectStore) applyDeltas(ctx context.Context, whole []*scratchObject, deltas map[deltaBase][]*scratchObject) error {
	for ; len(whole) > 0 && len(deltas) > 0; whole = whole[1:] {
		base := whole[0]

		for _, name := range []deltaBase{{offset: base.offset}, {id: base.id}} {
			for _, o := range deltas[name] {
				if err := cmp.Or(ctx.Err(), s.apply(o, base)); err != nil {
					return err
				}
				whole = append(whole, o)
			}
			delete(deltas, name)
		}
	}

	return nil
}

// apply turns a delta into its result.
func (s *objectStore) apply(o, base *scratchObject) error {
	if err := s.out.Flush(); err != nil {
		return err
	}

	result, size, err := newDeltaReader(base.content, o.content)
	if err != nil {
		return err
	}

	o.kind = base.kind
	return s.add(o, size, func(w io.Writer) (int64, error) { return io.CopyN(w, result, size) })
}

// add appends the content of an object to the scratch file. write must write size bytes.
func (s *objectStore) add(o *scratchObject, size int64, write func(io.Writer) (int64, error)) error {
	if size < 0 || size > s.room-s.used {
		return errPackTooLarge
	}

	hasher := plumbing.NewHasher(o.kind, size)
	n, err := write(io.MultiWriter(s.out, hasher))
	if err != nil {
		return err
	}
	if n != size {
		return packfile.ErrMalformedPackFile
	}

	o.content = io.NewSectionReader(s.scratch, s.used, size)
	s.used += size
	if !o.kind.IsDelta() {
		o.id = hasher.Sum()
		s.byID[o.id] = o
	}

	return nil
}
