// Package runtime provides the programs that containers run with: runc, the shim, its logger and containers'
// init. scripts/build-runtime.sh builds them from pinned modules (the init is Debian's tini) and compresses
// them for embedding, and this package unpacks them to disk. A build that lacks them, such as one by `go
// install`, uses the host's runc, and skep itself for the others. It also unpacks restic, which stores backups.
// The package runs no containers; engine does.
package runtime

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/embedded"
)

// PinnedRunc is the version of the embedded runc, which third_party/runc pins.
const PinnedRunc = "1.6.1"

// File names of the programs. When skep is invoked by one of these names, it acts as that program.
const (
	ShimFile   = "skep-shim"
	LoggerFile = "skep-logger" // in the same directory as the shim
	InitFile   = "docker-init"
)

// Programs has the paths and versions of the programs.
type Programs struct {
	Shim string
	Runc string
	Init string // statically linked, to run in any container; "" if there is none

	RuncVersion string
	InitVersion string
	// Missing names the programs that this build does not embed.
	Missing []string
}

// program is one of the programs and where its content comes from.
type program struct {
	file    string // its name on disk
	packed  fs.FS  // contains the compressed program; if nil, source is copied from disk
	source  string // path in packed, or else on disk
	trailer []byte // CRC-32 and size of a packed program's content, as at the end of a gzip file
	twin    string // an earlier file in the directory with the same content, or ""
}

// Unpack writes the programs below dir, if necessary, and returns their paths. The directory's name includes a
// hash of their content, so that an upgrade does not replace the programs of running containers. The host's
// runc is used in place.
func Unpack(dir string) (Programs, error) { return unpackFrom(embedded.Runtime(), dir) }

func unpackFrom(files fs.FS, dir string) (Programs, error) {
	p, programs, err := find(files)
	if err != nil {
		return Programs{}, err
	}
	sum := sha256.New()
	for _, x := range programs {
		if err := x.hash(sum); err != nil {
			return Programs{}, err
		}
	}
	dir = filepath.Join(dir, hex.EncodeToString(sum.Sum(nil))[:12])
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return Programs{}, err
	}
	for _, x := range programs {
		path := filepath.Join(dir, x.file)
		if err := x.write(path); err != nil {
			return Programs{}, fmt.Errorf("unpack %s: %w", path, err)
		}
		switch x.file {
		case runcFile:
			p.Runc = path
		case ShimFile:
			p.Shim = path
		case InitFile:
			p.Init = path
		}
	}
	return p, nil
}

const runcFile = "runc"

// find returns the programs to unpack, in a fixed order, and the fields of Programs that are known before
// that.
func find(files fs.FS) (p Programs, programs []program, err error) {
	for _, x := range []struct{ name, file string }{{"runc", runcFile}, {"shim", ShimFile}, {"logger", LoggerFile}, {"init", InitFile}} {
		trailer, err := gzipTrailer(files, x.name+".gz")
		if err == nil {
			programs = append(programs, program{file: x.file, packed: files, source: x.name + ".gz", trailer: trailer})
			continue
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return p, nil, err
		}
		p.Missing = append(p.Missing, x.name)
		switch x.file {
		case runcFile:
			if p.Runc, p.RuncVersion, err = findRunc(); err != nil {
				return p, nil, err
			}
		case InitFile:
			var source string
			if source, p.InitVersion = findInit(); source != "" {
				programs = append(programs, program{file: x.file, source: source})
			}
		default:
			own := program{file: x.file, source: self}
			if x.file == LoggerFile && slices.Contains(p.Missing, "shim") {
				own.twin = ShimFile
			}
			programs = append(programs, own)
		}
	}
	if p.Runc == "" { // the host's runc is not used
		p.RuncVersion = PinnedRunc
	}
	if version, err := fs.ReadFile(files, "init.version"); err == nil && p.InitVersion == "" {
		p.InitVersion = strings.TrimSpace(string(version))
	}
	return p, programs, nil
}

// gzipTrailer returns the last 8 bytes of a gzip file: the checksum and the size of its content (RFC 1952). It
// reads nothing else, because the daemon checks 9 MB of programs at each start.
func gzipTrailer(files fs.FS, name string) ([]byte, error) {
	f, err := files.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	r, ok := f.(io.ReadSeeker)
	if !ok {
		return nil, fmt.Errorf("%s: %w", name, errors.ErrUnsupported)
	}
	trailer := make([]byte, 8)
	if _, err := r.Seek(-int64(len(trailer)), io.SeekEnd); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	_, err = io.ReadFull(r, trailer)
	return trailer, err
}

// hash adds a fingerprint of the program's content to sum.
func (p program) hash(sum io.Writer) error {
	switch {
	case p.packed != nil:
		_, err := sum.Write(p.trailer)
		return err
	case p.twin != "":
		return nil
	}
	f, err := os.Open(p.source)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(sum, f)
	return err
}
