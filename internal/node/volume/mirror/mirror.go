// Package mirror keeps the standbys that a node has of other nodes' volumes.
//
// A complete standby is always the whole of one snapshot. The changes of a pass are therefore synced to a journal first,
// and one write of the records commits them for all volumes of the pass. A journal is applied until that has been synced.
package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// Store has the standbys of a node. It is safe for concurrent use.
type Store struct {
	root, point string
	started     time.Time
	volumes     keylock.Keyed // is held for all work on the files of a standby

	saving  keylock.Mutex     // guards records and their file
	records map[string]record // by volume; nil until the file has been read
}

// record is a standby as it is stored.
type record struct {
	datacall.Standby
	// Journal means that the files are that snapshot only once the journal has been applied.
	Journal bool `json:",omitempty"`
	// Claimed means that a recovery may start from it, so that its source gets no more promises.
	Claimed bool `json:",omitempty"`

	promised time.Time // the last promise to its source
}

// New returns the Store in the directory root, which is on the file system of the volumes. point is as in transfer.Pass.
// It does no I/O.
func New(root, point string) *Store {
	return &Store{root: root, point: point, started: time.Now(), saving: keylock.NewMutex()}
}

func (s *Store) file() string                { return filepath.Join(s.root, "standbys.json") }
func (s *Store) dir(name string) string      { return filepath.Join(s.root, "volumes", name) }
func (s *Store) dataDir(name string) string  { return filepath.Join(s.dir(name), "data") }
func (s *Store) journal(name string) string  { return filepath.Join(s.dir(name), "journal") }
func (s *Store) manifest(name string) string { return filepath.Join(s.dir(name), "manifest") }

// load reads the records, unless it has done so. It drops those whose data an interrupted Take or Remove has taken away.
func (s *Store) load() error {
	if s.records != nil {
		return nil
	}

	all := map[string]record{}
	raw, err := os.ReadFile(s.file())
	if err == nil {
		err = json.Unmarshal(raw, &all)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the records of its standbys: %w", err)
	}

	for name, r := range all {
		r.promised = s.started // an earlier daemon may have promised
		all[name] = r
		if _, err := os.Stat(s.dataDir(name)); errors.Is(err, fs.ErrNotExist) {
			delete(all, name)
		}
	}
	s.records = all

	return nil
}

// view calls do with the records. What it changes is stored only with the next edit.
func (s *Store) view(do func(map[string]record) error) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	if err := s.load(); err != nil {
		return err
	}

	return do(s.records)
}

// edit changes the records, all or none. They are on disk when it returns.
func (s *Store) edit(change func(map[string]record) error) error {
	return s.view(func(all map[string]record) error {
		next := maps.Clone(all)
		if err := change(next); err != nil {
			return err
		}

		raw, err := json.Marshal(next)
		if err != nil {
			return err
		}
		if err := errors.Join(os.MkdirAll(s.root, 0o700), atomicfile.WriteFile(s.file(), raw)); err != nil {
			s.records = nil // the file may be the old or the new one
			return err
		}
		s.records = next

		return nil
	})
}

func (s *Store) get(name string) (r record, err error) {
	err = s.view(func(all map[string]record) error {
		r = all[name]
		return nil
	})

	return r, err
}

// List returns the standbys, sorted by name.
func (s *Store) List() (list []datacall.Standby, err error) {
	err = s.view(func(all map[string]record) error {
		for _, name := range slices.Sorted(maps.Keys(all)) {
			list = append(list, all[name].Standby)
		}
		return nil
	})

	return list, err
}

// Names returns the names of the volumes of standbys.
func Names(standbys []datacall.Standby) (names []string) {
	for _, x := range standbys {
		names = append(names, x.Name)
	}

	return names
}

func outdated(name string) error {
	return datacall.Obstructed{Obstacle: datacall.Outdated, Err: fmt.Errorf("it has no such standby of volume %s", name)}
}

// Confirm gives standbys the times at which their volumes were still the same. These are not written to disk, since an
// older time is true too.
func (s *Store) Confirm(standbys []datacall.Standby) error {
	mustSave := false
	confirm := func(all map[string]record) error {
		for _, x := range standbys {
			if r := all[x.Name]; r.Snapshot == "" || r.Snapshot != x.Snapshot || r.Copy != x.Copy {
				return outdated(x.Name)
			}
		}

		for _, x := range standbys {
			r := all[x.Name]
			mustSave = mustSave || r.Claimed || r.Automatic != x.Automatic
			r.Standby, r.Claimed = x, false
			all[x.Name] = r
		}
		return nil
	}

	if err := s.view(confirm); err != nil || !mustSave {
		return err
	}

	return s.edit(confirm)
}

// Take moves the data of a standby to the path dest, and forgets the standby. It does nothing if dest exists, so it can
// be repeated after a power cut.
func (s *Store) Take(ctx context.Context, x datacall.Standby, dest string) error {
	unlock, err := s.volumes.Lock(ctx, x.Name)
	if err != nil {
		return err
	}
	defer unlock()

	if _, err := os.Stat(dest); err == nil {
		return nil
	}

	r, err := s.get(x.Name)
	if err != nil {
		return err
	}
	if r.Snapshot == "" || r.Copy != x.Copy {
		return outdated(x.Name)
	}
	if _, err := s.applyJournals(ctx, []string{x.Name}); err != nil {
		return err
	}

	if err := errors.Join(os.MkdirAll(filepath.Dir(dest), 0o700), faultfs.Rename(s.dataDir(x.Name), dest)); err != nil {
		return err
	}

	return s.remove(x.Name)
}

// Remove deletes the standby of a volume, if it is still one of the same copy.
func (s *Store) Remove(ctx context.Context, x datacall.Standby) error {
	unlock, err := s.volumes.Lock(ctx, x.Name)
	if err != nil {
		return err
	}
	defer unlock()

	if r, err := s.get(x.Name); err != nil || r.Copy != x.Copy {
		return err
	}

	return s.remove(x.Name)
}

// remove deletes a standby. Until its files are gone it is listed as incomplete, so that the leader asks again.
func (s *Store) remove(name string) error {
	err := s.edit(func(all map[string]record) error {
		if r, found := all[name]; found {
			r.Snapshot, r.Journal = "", false
			all[name] = r
		}
		return nil
	})
	if err != nil && !isFull(err) { // on a full disk, only the removal makes room for the records
		return err
	}

	// The rename is one step, so no power cut leaves a part of the data under its record.
	removed := s.dataDir(name) + ".removed"
	if err := errors.Join(faultfs.RemoveAll(removed), faultfs.Rename(s.dataDir(name), removed)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := faultfs.RemoveAll(s.dir(name)); err != nil {
		return err
	}

	return s.edit(func(all map[string]record) error {
		delete(all, name)
		return nil
	})
}

// Read calls read with the directory of a volume's standby, which may be incomplete. It does nothing if there is none.
func (s *Store) Read(ctx context.Context, name string, read func(dir string) error) error {
	unlock, err := s.volumes.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()

	if r, err := s.get(name); err != nil || r.Name == "" {
		return err
	}

	return read(s.dataDir(name))
}

// Sweep deletes the files that an interrupted removal has left.
func (s *Store) Sweep(ctx context.Context) error {
	entries, _ := os.ReadDir(s.dir("")) // the first standby creates it

	for _, e := range entries {
		unlock, err := s.volumes.Lock(ctx, e.Name())
		if err != nil {
			return err
		}

		if _, err = os.Stat(s.dataDir(e.Name())); errors.Is(err, fs.ErrNotExist) {
			err = os.RemoveAll(s.dir(e.Name()))
		}
		unlock()
		if err != nil {
			return err
		}
	}

	return nil
}
