package checkout

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"io"

	"github.com/go-git/go-git/v5/plumbing/format/packfile"
)

// deltaReader reads the result of a delta; see gitformat-pack(5). An invalid delta may only show in the result's id.
type deltaReader struct {
	base  io.ReaderAt
	delta *bufio.Reader
	part  io.LimitedReader // what is left of the current instruction
}

// newDeltaReader returns the result of a delta, and its size.
func newDeltaReader(base *io.SectionReader, delta io.Reader) (io.Reader, int64, error) {
	d := &deltaReader{base: base, delta: bufio.NewReader(delta)}
	baseSize, baseErr := binary.ReadUvarint(d.delta)
	size, err := binary.ReadUvarint(d.delta)
	if baseErr != nil || err != nil || int64(baseSize) != base.Size() || int64(size) < 0 {
		return nil, 0, packfile.ErrInvalidDelta
	}
	return d, int64(size), nil
}

func (d *deltaReader) Read(p []byte) (int, error) {
	if d.part.N == 0 {
		if err := d.nextInstruction(); err != nil {
			return 0, err
		}
	}
	return d.part.Read(p)
}

// nextInstruction reads one instruction of the delta, and sets d.part to the bytes that it adds to the result.
func (d *deltaReader) nextInstruction() error {
	op, err := d.delta.ReadByte()
	if err != nil {
		return err
	} else if op < 0x80 { // without the high bit, op is the number of bytes to insert from the delta
		d.part = io.LimitedReader{R: d.delta, N: int64(op)}
		return nil
	}
	// Copy from the base. Seven bits say which of the four bytes of the offset and the three of the size follow.
	var args [8]byte
	for i := range 7 {
		if op&(1<<i) != 0 {
			if args[i], err = d.delta.ReadByte(); err != nil {
				return err
			}
		}
	}
	offset, size := int64(binary.LittleEndian.Uint32(args[:])), int64(binary.LittleEndian.Uint32(args[4:]))
	size = cmp.Or(size, 0x10000) // the format encodes 64 KiB as zero
	d.part = io.LimitedReader{R: io.NewSectionReader(d.base, offset, size), N: size}
	return nil
}
