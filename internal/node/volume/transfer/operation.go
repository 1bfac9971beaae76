package transfer

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// An opcode says what an operation does in the current directory or the open file of a destination.
type opcode int64

const (
	opRemove   opcode = iota // removes name with all that is below it
	opMkdir                  // creates the directory name
	opEnter                  // makes name the current directory
	opCreate                 // creates the regular file name and opens it
	opOpen                   // opens the existing regular file name
	opSymlink                // creates name as a symbolic link to target
	opLink                   // creates name as a hard link to the path target
	opMknod                  // creates name with the type in attrs and the device number in offset
	opSetAttrs               // gives name attrs
	opLeave                  // gives the current directory attrs and returns to its parent; the root ends the pass
	opWrite                  // writes data at offset
	opPunch                  // makes length bytes at offset a hole
	opClose                  // closes the file with a size of length
)

const (
	maxName = 255
	maxPath = maxDepth * (maxName + 1)
)

// operation is one change of a destination.
type operation struct {
	code           opcode
	name, target   string
	offset, length int64
	attrs          attrs
	data           []byte // valid until the next operation
}

func (c opcode) hasName() bool   { return c <= opSetAttrs }
func (c opcode) needsFile() bool { return c >= opWrite }
func (c opcode) hasAttrs() bool  { return c == opMknod || c == opSetAttrs || c == opLeave }

func (c opcode) creates() bool {
	return slices.Contains([]opcode{opMkdir, opCreate, opSymlink, opLink, opMknod}, c)
}

// operation writes op. Data is split so that none crosses the end of a frame, which lets the receiver write it
// without a copy.
func (e *encoder) operation(op operation) error {
	if op.code == opWrite {
		for len(op.data) > 0 && e.err == nil {
			const header = 32 // more than the three numbers need
			n := min(len(op.data), 4+frameSize-len(e.frame)-header)
			if n <= 0 {
				e.flush(0)
				continue
			}
			e.ints(int64(opWrite), op.offset, int64(n))
			e.write(op.data[:n])
			op.offset, op.data = op.offset+int64(n), op.data[n:]
		}
		return e.err
	}
	e.ints(int64(op.code), op.offset, op.length)
	if op.code.hasName() {
		e.string(op.name)
		e.string(op.target)
	}
	if a := op.attrs; op.code.hasAttrs() {
		e.ints(int64(a.mode), int64(a.uid), int64(a.gid), a.mtime.Sec, int64(a.mtime.Nsec), int64(len(a.xattrs)))
		for _, x := range a.xattrs {
			e.string(x.name)
			e.string(x.value)
		}
	}
	return e.err
}

// operation reads an operation from an untrusted stream. Its names have one element and its sizes are bounded.
func (d *decoder) operation() (operation, error) {
	op := operation{code: opcode(d.upTo(int64(opClose))), offset: d.upTo(math.MaxInt64), length: d.upTo(math.MaxInt64)}
	if op.code.hasName() {
		op.name, op.target = d.string(maxName), d.string(maxPath)
		d.checkName(op.name)
	}
	if op.code == opLink {
		for name := range strings.SplitSeq(op.target, "/") {
			d.checkName(name)
		}
	}
	if op.code.hasAttrs() {
		op.attrs = d.attrs()
	}
	if op.code == opWrite {
		if op.data = d.read(op.length); int64(len(op.data)) != op.length {
			d.fail(fmt.Errorf("%w: data crosses the end of a frame", ErrDamaged))
		}
	}
	return op, d.err
}

func (d *decoder) checkName(name string) {
	if name == "" || name == "." || name == ".." || len(name) > maxName || strings.ContainsAny(name, "/\x00") {
		d.fail(fmt.Errorf("%w: invalid name %.255q", ErrDamaged, name))
	}
}

func (d *decoder) attrs() attrs {
	a := attrs{
		mode: uint16(d.upTo(math.MaxUint16)), uid: uint32(d.upTo(math.MaxUint32)), gid: uint32(d.upTo(math.MaxUint32)),
		mtime: unix.StatxTimestamp{Sec: d.int(), Nsec: uint32(d.upTo(1e9 - 1))},
	}
	left := int64(maxXattrs)
	for n := d.upTo(maxXattr / 2); n > 0 && d.err == nil; n-- { // a name takes at least two bytes of the list
		x := xattr{name: d.string(maxName), value: d.string(min(maxXattr, left))}
		a.xattrs, left = append(a.xattrs, x), left-int64(len(x.value))
	}
	return a
}
