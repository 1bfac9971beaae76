package rootfs

import (
	"archive/tar"
	"errors"
	"os"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/ident"
)

// replacer makes Unpack write each regular file of an archive under a temporary name, and renames the file when it is
// complete. An interrupted copy then leaves no fragment under a file's name.
type replacer struct {
	temp, name string          // of the file that is being written; "" if there is none
	dirs       map[string]bool // the directories in the archive
}

// begin changes the name of an entry to a temporary one, if it is a regular file.
func (r *replacer) begin(hdr *tar.Header) {
	switch hdr.Typeflag {
	case tar.TypeDir:
		r.dirs[hdr.Name] = true
	case tar.TypeReg:
		r.temp, r.name = path.Join(path.Dir(hdr.Name), ".skep-cp-"+ident.New()), hdr.Name
		hdr.Name = r.temp
	}
}

// commit gives the current file its name.
func (r *replacer) commit() error {
	if r.temp == "" {
		return nil
	}
	err := unix.Rename(r.temp, r.name)
	if errors.Is(err, unix.EISDIR) {
		if err := os.RemoveAll(r.name); err != nil {
			return err
		}
		err = unix.Rename(r.temp, r.name)
	}
	if err != nil {
		return &os.PathError{Op: "replace", Path: r.name, Err: err}
	}
	r.temp = ""
	return nil
}

// finish commits the last file, or removes it if unpacking has ended with the error err. It returns the error of the
// whole copy.
func (r *replacer) finish(err error) error {
	if err == nil {
		err = r.commitLast()
	}
	if r.temp == "" {
		return err
	}
	_ = os.Remove(r.temp) // it may not have been created
	if temp := path.Base(r.temp); strings.Contains(err.Error(), temp) {
		return rewordedError{strings.ReplaceAll(err.Error(), temp, path.Base(r.name)), err}
	}
	return err
}

// commitLast is commit for the last file of the archive. By then the archive's directories have their final
// modification times, so it restores the one that the rename changes.
func (r *replacer) commitLast() error {
	dir := path.Dir(r.temp)
	if !r.dirs[dir] {
		return r.commit()
	}
	before, err := os.Stat(dir)
	if err == nil {
		err = r.commit()
	}
	if err != nil {
		return err
	}
	return os.Chtimes(dir, time.Time{}, before.ModTime())
}

// rewordedError is an error with another text.
type rewordedError struct {
	text string
	err  error
}

func (e rewordedError) Error() string { return e.text }
func (e rewordedError) Unwrap() error { return e.err }
