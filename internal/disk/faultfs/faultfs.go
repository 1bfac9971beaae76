// Package faultfs provides the file operations of package os. Tests can make a single call fail,
// as a disk does. Packages that must survive disk faults change their files through it.
package faultfs

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"syscall"
)

// faults is the hook that is called before each operation. It is nil outside of tests.
var faults atomic.Pointer[func(op, path string) error]

// Fail installs f as a hook before each operation that changes a file, until undo is called. If f returns an
// error, the operation fails with it. Only one test at a time may use Fail.
func Fail(f func(op, path string) error) (undo func()) {
	faults.Store(&f)
	return func() { faults.Store(nil) }
}

// Fault returns the error that a test injects for an operation on a path, or nil outside of tests. Code that
// changes files without this package calls it first.
func Fault(op, path string) error {
	if f := faults.Load(); f != nil {
		return (*f)(op, path)
	}
	return nil
}

// File is an open file.
type File struct{ *os.File }

// OpenFile is os.OpenFile.
func OpenFile(path string, flag int, perm os.FileMode) (*File, error) {
	if err := Fault("open", path); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(path, flag, perm)
	if err != nil {
		return nil, err
	}
	return &File{f}, nil
}

// Write implements io.Writer. An injected failure writes half of b, like a full disk.
func (f *File) Write(b []byte) (int, error) {
	if err := Fault("write", f.Name()); err != nil {
		n, _ := f.File.Write(b[:len(b)/2])
		return n, err
	}
	return f.File.Write(b)
}

// WriteAt implements io.WriterAt.
func (f *File) WriteAt(b []byte, at int64) (int, error) {
	if err := Fault("write", f.Name()); err != nil {
		return 0, err
	}
	return f.File.WriteAt(b, at)
}

// Sync is os.File.Sync.
func (f *File) Sync() error {
	if err := Fault("sync", f.Name()); err != nil {
		return err
	}
	return f.File.Sync()
}

// WriteFile is os.WriteFile.
func WriteFile(path string, b []byte, perm os.FileMode) error {
	f, err := OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, perm)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Close())
}

// ReadAtMost is os.ReadFile with a size limit, for files that other programs write. If the file is larger,
// the error wraps syscall.EFBIG.
func ReadAtMost(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err == nil && int64(len(b)) > limit {
		return nil, fmt.Errorf("%s is larger than %d bytes: %w", path, limit, syscall.EFBIG)
	}
	return b, err
}

// Rename is os.Rename.
func Rename(from, to string) error {
	if err := Fault("rename", from); err != nil {
		return err
	}
	return os.Rename(from, to)
}

// Remove is os.Remove.
func Remove(path string) error {
	if err := Fault("remove", path); err != nil {
		return err
	}
	return os.Remove(path)
}

// RemoveAll is os.RemoveAll.
func RemoveAll(path string) error {
	if err := Fault("remove", path); err != nil {
		return err
	}
	return os.RemoveAll(path)
}
