package still

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/skep-dev/skep/internal/node/volume/transfer"
)

// Each snapshot that is sent leaves a manifest of what its receiver then has. Two are kept, since the sender does not learn
// whether the receiver has stored the last one.

// described is the base of a receiver that has described its files.
const described = "described"

func (c *Copies) sentDir(name string) string {
	_, manifest, _ := c.files(name)
	return manifest + ".sent"
}

// HasSent reports whether Send can send the changes of a volume since a snapshot.
func (c *Copies) HasSent(name, snapshot string) bool {
	_, err := os.Stat(filepath.Join(c.sentDir(name), snapshot))
	return snapshot != "" && err == nil
}

// DescriptionPath returns the file in which Send expects the manifest of a receiver without a base. It creates its directory.
func (c *Copies) DescriptionPath(name string) (string, error) {
	return filepath.Join(c.sentDir(name), described), os.MkdirAll(c.sentDir(name), 0o700)
}

// Send writes to w what has changed in the snapshot of a volume since the snapshot base. If base is empty, it writes what
// differs from the manifest at DescriptionPath.
func (c *Copies) Send(ctx context.Context, name, base string, w io.Writer) (transfer.Stats, error) {
	source, manifest, _ := c.files(name)
	dir, snapshot := c.sentDir(name), c.Snapshot([]string{name}).ID
	if base == "" {
		base = described
	}

	pass := transfer.Pass{
		Point: c.Point, Source: source, Known: manifest, Still: true, Before: filepath.Join(dir, base), After: filepath.Join(dir, "new"),
	}
	stats, err := pass.Send(ctx, w)
	if errors.Is(err, transfer.ErrDamaged) { // the next pass makes all anew
		return stats, errors.Join(err, c.Remove(name))
	}
	if err != nil {
		return stats, err
	}

	if err := os.Rename(pass.After, filepath.Join(dir, snapshot)); err != nil {
		return stats, err
	}

	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if isNeeded := e.Name() == snapshot || e.Name() == base && base != described; !isNeeded {
			err = errors.Join(err, os.Remove(filepath.Join(dir, e.Name())))
		}
	}

	return stats, err
}
