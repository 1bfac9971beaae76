//go:build !linux && !darwin

package bundle

import (
	"io/fs"
	"time"
)

// changeTime knows nothing on this system, so no checksum is cached.
func changeTime(fs.FileInfo) (_ time.Time, inode uint64, known bool) { return time.Time{}, 0, false }
