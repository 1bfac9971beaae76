package bundle

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/api/filelist"
	"github.com/skep-dev/skep/internal/client/stack/compose/survey"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// Scan computes the checksum of a file or folder from its names, contents, owners, modes and links. skip has
// slash-separated paths in the folder that are not shipped; a skipped directory stays as an empty one. With asRoot, the
// files of the present user belong to root.
func Scan(ctx context.Context, path string, skip []string, asRoot bool) (*Bundle, error) {
	b, _, err := measure(ctx, path, skip, asRoot)
	if err != nil {
		return nil, err
	}
	return b, b.sum(ctx)
}

// entry is a file, link or directory of a layer.
type entry struct {
	file   string // on this computer; empty if there is none
	header *tar.Header
}

// measure returns a bundle without its checksum, and its entries.
func measure(ctx context.Context, path string, skip []string, asRoot bool) (*Bundle, []entry, error) {
	resolved, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, nil, err
	}
	b := &Bundle{path: resolved, skip: slices.Clone(skip), asRoot: asRoot}
	switch info, err := os.Stat(resolved); {
	case err != nil:
		return nil, nil, err
	case info.Mode().IsRegular():
		b.file = cluster.SingleFile
	case !info.IsDir():
		return nil, nil, errs.Invalidf("%s cannot be shipped: it is neither a file nor a folder", path)
	}

	var entries []entry
	err = b.walk(ctx, func(file string, h *tar.Header) error {
		entries = append(entries, entry{file, h})
		b.Size += h.Size
		if h.Typeflag != tar.TypeDir {
			b.Files++
		}

		switch {
		case b.Size > cluster.MaxFilesSize:
			return errs.Invalidf("%s cannot be shipped: it is larger than 1 GB. Put it into an image or a volume", path)
		case len(entries) > cluster.MaxFiles:
			return errs.Invalidf("%s cannot be shipped: it has more than %d files. Put it into an image or a volume", path, cluster.MaxFiles)
		case strings.Contains(h.Name, "/"+filelist.WhiteoutPrefix):
			return errs.Invalidf("%s cannot be shipped: names that begin with .wh. are reserved in images", file)
		}
		return nil
	})

	return b, entries, err
}

// sum sets the digest and the size of the layer.
func (b *Bundle) sum(ctx context.Context) (err error) {
	b.files.Layer, b.files.Size, err = b.write(ctx, io.Discard)
	return err
}

// walk calls visit with each entry of the file or folder, in sorted order.
func (b *Bundle) walk(ctx context.Context, visit func(file string, h *tar.Header) error) error {
	if b.file != "" {
		if err := visit("", &tar.Header{Name: cluster.FilesDir, Typeflag: tar.TypeDir, Mode: 0o755}); err != nil {
			return err
		}
	}
	return filepath.WalkDir(b.path, func(file string, entry fs.DirEntry, err error) error {
		rel, relErr := filepath.Rel(b.path, file)
		if err := errors.Join(err, relErr, ctx.Err()); err != nil {
			return err
		}
		rel = filepath.ToSlash(rel)
		h := &tar.Header{Name: path.Join(cluster.FilesDir, b.file, rel), Typeflag: tar.TypeDir, Mode: 0o755}
		if slices.Contains(b.skip, rel) {
			if !entry.IsDir() {
				return nil
			}
			if err := visit(file, h); err != nil {
				return err
			}
			return fs.SkipDir
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		if runtime.GOOS != "windows" { // which has no modes, so that any file may be a script
			h.Mode = int64(info.Mode().Perm())
		}
		if uid, gid, ok := survey.Owner(info); ok && (!b.asRoot || uid != os.Getuid()) {
			h.Uid, h.Gid = uid, gid
		}
		if info.Mode()&fs.ModeSticky != 0 {
			h.Mode |= 0o1000
		}
		switch {
		case info.Mode()&(fs.ModeSocket|fs.ModeNamedPipe|fs.ModeDevice) != 0:
			return nil
		case info.Mode()&fs.ModeSymlink != 0:
			target, err := os.Readlink(file)
			if err != nil {
				return err
			}
			h.Typeflag, h.Linkname, h.Mode = tar.TypeSymlink, filepath.ToSlash(target), 0o777
		case !info.IsDir():
			h.Typeflag, h.Size = tar.TypeReg, info.Size()
		}
		return visit(file, h)
	})
}

// write writes the layer, and returns its digest and size.
func (b *Bundle) write(ctx context.Context, w io.Writer) (digest.Digest, int64, error) {
	var size byteCounter
	sum, buffer := digest.SHA256.Digester(), make([]byte, 64<<10)
	archive := tar.NewWriter(io.MultiWriter(w, sum.Hash(), &size))
	err := b.eachOfLayer(ctx, func(e entry) error {
		h := *e.header
		h.Format = tar.FormatGNU
		if err := archive.WriteHeader(&h); err != nil {
			return err
		}
		return e.copyTo(archive, buffer)
	})
	if err == nil {
		err = archive.Close()
	}
	return sum.Digest(), int64(size), err
}

// eachOfLayer calls visit with each entry of the layer.
func (b *Bundle) eachOfLayer(ctx context.Context, visit func(entry) error) error {
	if b.changes == nil {
		return b.walk(ctx, func(file string, h *tar.Header) error { return visit(entry{file, h}) })
	}

	for _, e := range b.changes {
		if err := errors.Join(visit(e), ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

func errChanged(file string) error {
	return fmt.Errorf("%s changed during the deploy: stop the program that writes to it, and deploy again", file)
}

type byteCounter int64

func (c *byteCounter) Write(p []byte) (int, error) {
	*c += byteCounter(len(p))
	return len(p), nil
}
