//go:build unix

package filebatch

import (
	"os"
	"path/filepath"

	"github.com/tonistiigi/fsutil/types"
	"golang.org/x/sys/unix"
)

// Identify implements identifier.
func (d Directory) Identify(path string, s *types.Stat) {
	var st unix.Stat_t
	if os.FileMode(s.Mode).IsRegular() && unix.Lstat(filepath.Join(d.Root, path), &st) == nil {
		s.Devmajor, s.Devminor = st.Ctim.Nano(), int64(st.Ino)
	}
}
