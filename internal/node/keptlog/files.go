package keptlog

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// file is one of the files of a log.
type file struct {
	suffix string // what follows the log's path, such as ".2.gz"
	number int    // 0 for the current file
	size   int64
}

// filesOf returns the files of the log at path, the newest first.
func filesOf(path string) (all []file) {
	entries, _ := os.ReadDir(filepath.Dir(path)) // a log that cannot be listed has no files
	for _, e := range entries {
		suffix, ofLog := strings.CutPrefix(e.Name(), filepath.Base(path))
		number, err := strconv.Atoi(strings.TrimSuffix(strings.TrimPrefix(suffix, "."), ".gz"))
		// The log's files are the regular files PATH, PATH.N and PATH.N.gz.
		if !ofLog || suffix != "" && err != nil || !e.Type().IsRegular() {
			continue
		}
		if info, err := e.Info(); err == nil {
			all = append(all, file{suffix, number, info.Size()})
		}
	}
	slices.SortStableFunc(all, func(a, b file) int { return a.number - b.number })
	return all
}

// SizeOf returns the bytes of the log at path, with its rotated files.
func SizeOf(path string) (size int64) {
	for _, f := range filesOf(path) {
		size += f.size
	}
	return size
}

// moveNewest moves the end of a log, at most limit bytes, to another path.
func moveNewest(from, to string, limit int64) error {
	for _, f := range filesOf(from) {
		if f.size > limit {
			if limit <= 0 || strings.HasSuffix(f.suffix, ".gz") { // a compressed file cannot be cut
				return nil
			}
			return copyFrom(from+f.suffix, to+f.suffix, f.size-limit)
		}
		if err := os.Rename(from+f.suffix, to+f.suffix); err != nil {
			return err
		}
		limit -= f.size
	}
	return nil
}

// copyFrom copies a file from an offset on. Readers skip the incomplete line with which the copy begins.
func copyFrom(from, to string, offset int64) error {
	src, err := os.Open(from)
	if err != nil {
		return err
	}
	defer src.Close()
	if _, err := src.Seek(offset, io.SeekStart); err != nil {
		return err
	}
	dst, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(dst, src)
	return errors.Join(err, dst.Close())
}
