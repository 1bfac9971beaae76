package transfer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"
)

// Streams and manifests are sequences of varints and byte strings, cut into frames:
//
//	length    4 bytes, with lastFrame set in the last frame
//	payload   up to frameSize bytes
//	checksum  4 bytes, the CRC-32C of all lengths and payloads so far
//
// The first string is the name and version of the format.
const (
	streamFormat   = "skep volume stream 1"
	manifestFormat = "skep volume manifest 1"

	frameSize = 512 << 10
	lastFrame = 1 << 31
)

// ErrDamaged is the error for a stream or a manifest that is not as it was written.
var ErrDamaged = errors.New("damaged")

func checksum(sum uint32, p []byte) uint32 {
	return crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), p)
}

// encoder writes frames. Its goroutine calls the writer outside of the view, while the next frame is filled.
type encoder struct {
	ctx          context.Context
	frame, spare []byte
	frames       chan []byte // to the goroutine
	results      chan error  // has one result for each frame, and one to begin with
	err          error       // the first error; later values are dropped
}

// newEncoder returns an encoder whose goroutine runs until ctx ends.
func newEncoder(ctx context.Context, w io.Writer, format string) *encoder {
	e := &encoder{
		ctx: ctx, frame: make([]byte, 4), spare: make([]byte, 4),
		frames: make(chan []byte, 1), results: make(chan error, 1),
	}
	e.results <- nil
	go func() {
		for sum := uint32(0); ; {
			select {
			case <-ctx.Done():
				return
			case frame := <-e.frames:
				sum = checksum(sum, frame)
				_, err := w.Write(binary.LittleEndian.AppendUint32(frame, sum))
				e.results <- err
			}
		}
	}()
	e.string(format)
	return e
}

// wait waits until the previous frame is written.
func (e *encoder) wait() {
	if e.err == nil {
		select {
		case e.err = <-e.results:
		case <-e.ctx.Done():
			e.err = e.ctx.Err()
		}
	}
}

// flush hands the current frame to the goroutine and begins the next one. flags is 0 or lastFrame.
func (e *encoder) flush(flags uint32) {
	if e.wait(); e.err != nil {
		return
	}
	binary.LittleEndian.PutUint32(e.frame, uint32(len(e.frame)-4)|flags)
	e.frames <- e.frame
	e.frame, e.spare = e.spare[:4], e.frame
}

func (e *encoder) write(p []byte) {
	for len(p) > 0 && e.err == nil {
		n := min(len(p), 4+frameSize-len(e.frame))
		if n == 0 {
			e.flush(0)
		}
		e.frame, p = append(e.frame, p[:n]...), p[n:]
	}
}

func (e *encoder) ints(values ...int64) {
	var buf [binary.MaxVarintLen64]byte
	for _, v := range values {
		e.write(binary.AppendUvarint(buf[:0], uint64(v)))
	}
}

func (e *encoder) string(s string) {
	e.ints(int64(len(s)))
	e.write([]byte(s))
}

// close writes the last frame and returns the first error.
func (e *encoder) close() error {
	e.flush(lastFrame)
	e.wait()
	return e.err
}

// decoder reads frames, and returns nothing of a frame before its checksum is verified. Its goroutine calls the
// reader outside of the view, one frame ahead.
type decoder struct {
	ctx    context.Context
	format string
	frames chan frame // unbuffered: to receive a frame releases the buffer of the previous one
	frame  frame      // what is left of the current frame
	err    error      // the first error; later values are zero
}

type frame struct {
	payload []byte
	last    bool
	err     error
}

// newDecoder returns a decoder whose goroutine runs until the last frame or until ctx ends.
func newDecoder(ctx context.Context, r io.Reader, format string) *decoder {
	d := &decoder{ctx: ctx, format: format, frames: make(chan frame)}
	go func() {
		var buf, spare []byte
		sum := uint32(0)
		for f := (frame{}); !f.last && f.err == nil; buf, spare = spare, buf {
			f = readFrame(r, &buf, &sum)
			select {
			case d.frames <- f:
			case <-ctx.Done():
				return
			}
		}
	}()
	if got := d.string(100); got != format {
		d.fail(fmt.Errorf("unknown format %q", got))
	}
	return d
}

// readFrame reads the next frame into *whole, which it enlarges as needed.
func readFrame(r io.Reader, whole *[]byte, sum *uint32) frame {
	buf := slices.Grow((*whole)[:0], 4)[:4]
	if _, err := io.ReadFull(r, buf); err != nil {
		return frame{err: err}
	}
	header := binary.LittleEndian.Uint32(buf)
	n := header &^ lastFrame
	if n == 0 || n > frameSize {
		return frame{err: fmt.Errorf("%w: frame of %d bytes", ErrDamaged, n)}
	}

	buf = slices.Grow(buf, int(n)+4)[:n+8]
	*whole = buf
	if _, err := io.ReadFull(r, buf[4:]); err != nil {
		return frame{err: err}
	}
	if *sum = checksum(*sum, buf[:n+4]); *sum != binary.LittleEndian.Uint32(buf[n+4:]) {
		return frame{err: fmt.Errorf("%w: wrong checksum", ErrDamaged)}
	}
	return frame{payload: buf[4 : n+4], last: header&lastFrame != 0}
}

// Spool copies one pass from r to a journal for Replay, and verifies its checksums. It reads nothing after that pass.
func Spool(journal io.Writer, r io.Reader) error {
	var whole []byte
	var sum uint32

	for {
		f := readFrame(r, &whole, &sum)
		if f.err != nil {
			return f.err
		}
		if _, err := journal.Write(whole); err != nil || f.last {
			return err
		}
	}
}

func (d *decoder) fail(err error) {
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	if d.err == nil && err != nil {
		d.err = fmt.Errorf("%s: %w", d.format, err)
	}
}

// read returns up to n bytes, which are valid until the next call. It returns none only after an error.
func (d *decoder) read(n int64) []byte {
	if len(d.frame.payload) == 0 && d.frame.last {
		d.fail(io.EOF)
	}
	if len(d.frame.payload) == 0 && d.err == nil {
		select {
		case d.frame = <-d.frames:
			d.fail(d.frame.err)
		case <-d.ctx.Done():
			d.fail(d.ctx.Err())
		}
	}
	if d.err != nil {
		return nil
	}
	p := d.frame.payload[:min(n, int64(len(d.frame.payload)))]
	d.frame.payload = d.frame.payload[len(p):]
	return p
}

// ReadByte implements io.ByteReader.
func (d *decoder) ReadByte() (byte, error) {
	if p := d.read(1); len(p) == 1 {
		return p[0], nil
	}
	return 0, d.err
}

func (d *decoder) int() int64 {
	v, err := binary.ReadUvarint(d)
	if d.fail(err); d.err != nil {
		return 0
	}
	return int64(v)
}

// upTo reads a number from 0 to limit.
func (d *decoder) upTo(limit int64) int64 {
	v := d.int()
	if v < 0 || v > limit {
		d.fail(fmt.Errorf("%w: %d is not between 0 and %d", ErrDamaged, v, limit))
		return 0
	}
	return v
}

// string reads a string of at most limit bytes.
func (d *decoder) string(limit int64) string {
	var s strings.Builder
	for n := d.upTo(limit); int64(s.Len()) < n && d.err == nil; {
		s.Write(d.read(n - int64(s.Len())))
	}
	return s.String()
}

// close returns the first error, or one if data is left.
func (d *decoder) close() error {
	if len(d.frame.payload) > 0 || !d.frame.last {
		d.fail(fmt.Errorf("%w: data after the end", ErrDamaged))
	}
	return d.err
}
