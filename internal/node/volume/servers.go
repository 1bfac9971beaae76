package volume

import (
	"io"
	"os"

	"github.com/cyphar/filepath-securejoin/pathrs-lite"
	"golang.org/x/sys/unix"
)

// ServerOf returns the kind of server that is recognised by an entry of a directory with the name dir, or "". If inParent is
// set, the server's files begin in the parent of that directory.
func ServerOf(dir, entry string) (kind string, inParent bool) {
	for _, file := range databaseFiles {
		if file.name == entry && (file.dir == "" || file.dir == dir) {
			return file.kind, file.dir != ""
		}
	}

	return "", false
}

// ReadStart is io.ReadFull for a regular file in a directory that a container can change. It opens nothing else, since
// the container may have put a link or a device there meanwhile.
func ReadStart(dir *os.File, name string, buf []byte) (int, error) {
	fd, err := unix.Openat2(int(dir.Fd()), name, &unix.OpenHow{
		Flags:   unix.O_PATH | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_XDEV,
	})
	if err != nil {
		return 0, &os.PathError{Op: "open", Path: name, Err: err}
	}
	handle := os.NewFile(uintptr(fd), name)
	defer handle.Close()

	if info, err := handle.Stat(); err != nil || !info.Mode().IsRegular() {
		return 0, unix.EINVAL
	}

	file, err := pathrs.Reopen(handle, os.O_RDONLY|unix.O_NONBLOCK) // a container's lease must not block the daemon
	if err != nil {
		return 0, err
	}
	defer file.Close()

	return io.ReadFull(file, buf)
}
