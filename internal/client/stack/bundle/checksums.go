package bundle

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/api/filelist"
)

const (
	// minCached is the size from which the checksum of a file is kept in the user's cache directory.
	minCached = 4 << 20
	// settleTime is how long a file must be unchanged before its checksum is cached. A write in the same tick of the file
	// system's clock would leave its times as they are.
	settleTime = 2 * time.Second
)

// listOf reads the files of entries, on all cores.
func listOf(ctx context.Context, entries []entry) (*filelist.List, error) {
	listed := make([]filelist.Entry, len(entries))

	var next atomic.Int64
	workers, ctx := errgroup.WithContext(ctx)
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() error {
			buffer := make([]byte, 256<<10)
			for {
				i := int(next.Add(1)) - 1
				if i >= len(entries) || ctx.Err() != nil {
					return context.Cause(ctx)
				}

				content, err := entries[i].checksum(buffer)
				if err != nil {
					return err
				}
				listed[i] = filelist.NewEntry(entries[i].header, content)
			}
		})
	}
	if err := workers.Wait(); err != nil {
		return nil, err
	}

	return filelist.New(listed), nil
}

// checksum returns the SHA-256 of a regular file, and nil for other entries.
func (e entry) checksum(buffer []byte) ([]byte, error) {
	if e.header.Typeflag != tar.TypeReg {
		return nil, nil
	}

	cache := cacheOf(e)
	if sum := cache.get(); sum != nil {
		return sum, nil
	}

	hash := sha256.New()
	if err := e.copyTo(hash, buffer); err != nil {
		return nil, err
	}

	sum := hash.Sum(nil)
	cache.put(sum)

	return sum, nil
}

// copyTo writes the content of the entry to w.
func (e entry) copyTo(w io.Writer, buffer []byte) error {
	if e.header.Size == 0 {
		return nil
	}

	f, err := os.Open(e.file)
	if err != nil {
		return err
	}
	defer f.Close()

	n, err := io.CopyBuffer(w, io.LimitReader(f, e.header.Size), buffer)
	if err == nil && n < e.header.Size {
		return errChanged(e.file)
	}
	return err
}

// sumCache is a file with the version of a large file, followed by its checksum. The zero sumCache keeps nothing.
type sumCache struct {
	path    string
	version []byte
}

// cacheOf returns the cache for the present version of a file. That includes the time of its last change, which, unlike
// its modification time, no program can set.
func cacheOf(e entry) sumCache {
	if e.header.Size < minCached {
		return sumCache{}
	}

	dir, err := os.UserCacheDir()
	if err != nil {
		return sumCache{}
	}
	info, err := os.Lstat(e.file)
	if err != nil || info.Size() != e.header.Size {
		return sumCache{}
	}
	changed, inode, known := changeTime(info)
	if !known || time.Since(changed) < settleTime {
		return sumCache{}
	}

	return sumCache{
		path:    filepath.Join(dir, "skep", "checksums", fmt.Sprintf("%.16x", sha256.Sum256([]byte(e.file)))),
		version: fmt.Appendf(nil, "%d %d %d %d\n", inode, info.Size(), info.ModTime().UnixNano(), changed.UnixNano()),
	}
}

// get returns the checksum, or nil.
func (c sumCache) get() []byte {
	if c.path == "" {
		return nil
	}

	text, _ := os.ReadFile(c.path) // it may not exist
	sum, current := bytes.CutPrefix(text, c.version)
	if !current || len(sum) != sha256.Size {
		return nil
	}
	return sum
}

// put stores the checksum. After an error, the file is only read again.
func (c sumCache) put(sum []byte) {
	if c.path != "" && os.MkdirAll(filepath.Dir(c.path), 0o700) == nil {
		_ = os.WriteFile(c.path, append(c.version, sum...), 0o600)
	}
}
