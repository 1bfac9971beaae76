package transfer

import (
	"os"

	"golang.org/x/sys/unix"
)

// Linux sets the ctime when a write begins, and a write can take any time. So a file can change after it was read and
// keep its version, unless no process had it open for writing. A freeze waits for all writes but asynchronous ones.
// No task has seen those end, so the snapshot may lack them, but the next one must not.

// recheck says when a regular file is compared again although it has kept its version.
type recheck int64

const (
	noRecheck        recheck = iota
	recheckLater             // in the next pass that is not still
	recheckWhenStill         // in the next still pass, and then as for recheckLater
)

// isDue reports whether a pass compares the file.
func (r recheck) isDue(still bool) bool {
	if still {
		return r == recheckWhenStill
	}

	return r == recheckLater
}

// nextRecheck returns the recheck of the entry e, whose file is open as fd and is read next.
func (w *walker) nextRecheck(fd int, f *file, e entry) (recheck, error) {
	if w.settled.lists(e) || !mayHaveWriter(fd) {
		return noRecheck, nil
	}

	isNew := e.version != f.old.version || f.old.typ != e.typ
	switch {
	case w.still:
		return recheckLater, nil
	case isNew || f.old.recheck == recheckWhenStill:
		return recheckWhenStill, nil
	case f.old.recheck == recheckLater: // a disk that still holds the write also holds this call
		return noRecheck, os.NewSyscallError("fdatasync", unix.Fdatasync(fd))
	}

	return recheckLater, nil // its version was too young to show a later write
}

// mayHaveWriter reports whether a file is not known to be closed for writing. The kernel grants a read lease only if it
// is, and a write that is under way keeps its file open.
func mayHaveWriter(fd int) bool {
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_RDLCK); err != nil {
		return true
	}
	_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK) // closing the file would end the lease too

	return false
}
