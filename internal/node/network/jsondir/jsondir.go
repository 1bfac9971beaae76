// Package jsondir keeps objects as JSON files in a directory, one file each. Networks, sandboxes and
// claims are stored this way.
package jsondir

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Dir is such a directory.
type Dir struct {
	Path   string
	Health *health.Board
	Log    *slog.Logger
}

const suffix = ".json"

// Put writes an object. The caller must not write the same object concurrently. The file is synced:
// a network must survive a power failure, and a truncated record would be lost. Sandboxes are
// stored in a tmpfs, where a sync costs nothing.
func (d Dir) Put(id string, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return atomicfile.Save(filepath.Join(d.Path, id+suffix), data)
}

// Remove deletes an object. It returns no error if there is none.
func (d Dir) Remove(id string) error {
	return atomicfile.Remove(filepath.Join(d.Path, id+suffix))
}

// Load calls each with the content of every file, and creates the directory if necessary. It
// reports a file that is damaged together with its copy, renames it and continues without it.
func (d Dir) Load(each func(data []byte) error) error {
	if err := os.MkdirAll(d.Path, 0o700); err != nil {
		return err
	}
	files, err := os.ReadDir(d.Path)
	if err != nil {
		return err
	}
	seen := map[string]bool{}
	for _, f := range files {
		id, rest, ok := strings.Cut(f.Name(), suffix)
		path := filepath.Join(d.Path, id+suffix)
		switch {
		case !ok || strings.HasSuffix(rest, ".new"): // the daemon was killed while it wrote this file
			if err := os.RemoveAll(filepath.Join(d.Path, f.Name())); err != nil {
				return err
			}
		case strings.HasSuffix(rest, ".torn") || seen[id]: // set aside as damaged, or loaded already
		default:
			seen[id] = true
			if err := d.load(path, each); err != nil {
				return err
			}
		}
	}
	return nil
}

// load passes the content of one file to each. If that fails, it reports the file and sets it aside.
func (d Dir) load(path string, each func(data []byte) error) error {
	data, damage, err := atomicfile.Load(path, func(b []byte) error { return json.Unmarshal(b, &struct{}{}) })
	if damage != nil {
		d.Log.Warn("damaged record replaced by its copy", "err", damage)
	}
	if err == nil {
		err = each(data)
	}
	if err == nil {
		return nil
	}
	d.Health.Set(health.Damaged, "the record "+path, "create the object again: "+err.Error())
	if err := atomicfile.SetAside(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
