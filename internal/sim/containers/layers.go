package containers

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	apivolume "github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
)

// Dirs returns the directory with the files of a container. Its image has none.
func (e *Engine) Dirs(_ context.Context, id string) (engine.LayerDirs, error) {
	b, err := e.find(id)
	if err != nil {
		return engine.LayerDirs{}, err
	}

	return engine.LayerDirs{Written: b.root}, nil
}

// CopyToVolume creates a volume, and copies a directory of an ended container to it, or a file with its WAL.
func (e *Engine) CopyToVolume(ctx context.Context, id, path string, to apivolume.CreateRequest) error {
	b, err := e.find(id)
	if err != nil {
		return err
	}
	if b.View().State.Running() {
		return errs.Conflictf("the container runs")
	}

	v, err := e.Volumes.Create(ctx, to)
	if err != nil {
		return err
	}

	source := filepath.Join(b.root, path)
	if info, err := os.Stat(source); err == nil && info.IsDir() {
		if err := os.CopyFS(v.Mountpoint, os.DirFS(source)); !errors.Is(err, os.ErrExist) {
			return err
		}
		return nil
	}

	for _, file := range []string{source + "-wal", source} {
		data, err := os.ReadFile(file)
		if err == nil {
			err = os.WriteFile(filepath.Join(v.Mountpoint, filepath.Base(file)), data, 0o600)
		}
		if err != nil && (file == source || !errors.Is(err, os.ErrNotExist)) {
			return err
		}
	}

	return nil
}

// follow returns the file that a link of the container leads to, or else name. As SQLite does, it puts the WAL beside that.
func (b *box) follow(name string) string {
	for _, l := range b.links {
		switch name {
		case l.Path:
			return l.Target
		case l.Path + "-wal":
			return l.Target + "-wal"
		}
	}

	return name
}
