package stdio

import (
	"compress/gzip"
	"errors"
	"io"
	"os"
	"strconv"
	"sync"

	"github.com/skep-dev/skep/internal/disk/faultfs"
)

// gzipSuffix is the suffix of a compressed file.
const gzipSuffix = ".gz"

// compressor compresses rotated files in the background.
type compressor struct {
	done sync.WaitGroup
	stop chan struct{}
}

// run compresses the rotated files that are still uncompressed, the newest first. A file that fails is retried
// at the next rotation.
func (p *compressor) run(path string, maxFiles int) {
	p.done.Go(func() {
		for i := 1; i < maxFiles && rotatedExists(path, i); i++ {
			_ = p.compress(rotated(path, i))
		}
	})
}

func (p *compressor) compress(path string) (err error) {
	from, err := os.Open(path)
	if err != nil {
		return err
	}
	defer from.Close()
	draft := path + gzipSuffix + ".new"
	to, err := faultfs.OpenFile(draft, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o640)
	if err != nil {
		return err
	}
	z := gzip.NewWriter(to)
	z.Comment = strconv.FormatUint(inode(from), 10) // identifies the original for readers that have it open
	_, err = io.Copy(z, stoppableReader{from, p.stop})
	if err = errors.Join(err, z.Close(), to.Close()); err == nil {
		err = faultfs.Rename(draft, path+gzipSuffix)
	}
	if err != nil {
		return errors.Join(err, os.Remove(draft))
	}
	return faultfs.Remove(path)
}

// close cancels the compression and waits until it has stopped.
func (p *compressor) close() {
	close(p.stop)
	p.done.Wait()
}

// stoppableReader is a reader that fails once stop is closed.
type stoppableReader struct {
	io.Reader
	stop <-chan struct{}
}

func (u stoppableReader) Read(b []byte) (int, error) {
	select {
	case <-u.stop:
		return 0, os.ErrClosed
	default:
		return u.Reader.Read(b)
	}
}
