package bundle

import (
	"io/fs"
	"syscall"
	"time"
)

// changeTime returns the time at which a file or its attributes have last changed, and its inode.
func changeTime(info fs.FileInfo) (_ time.Time, inode uint64, known bool) {
	st, known := info.Sys().(*syscall.Stat_t)
	if !known {
		return time.Time{}, 0, false
	}
	return time.Unix(st.Ctimespec.Unix()), st.Ino, true
}
