package record

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Store holds the records of one daemon. A ref is a container's name, its id or a
// unique prefix of it; an unknown one is errdefs.ErrNotFound with Docker's words
// ("No such container: x").
type Store struct {
	root       string
	unreadable []string // the ids of containers whose record cannot be read
	log        *slog.Logger

	mu      sync.Mutex
	entries map[string]*Entry
	names   map[string]string // name to id
}

// Entry is one container's record.
type Entry struct {
	ID string
	// Mu guards Rec, and the fields of the engine's Container that change with it. It is never
	// held over I/O.
	Mu  sync.Mutex
	Rec Record

	path   string
	saving keylock.Mutex // held while it is written

	log, docker string            // the paths of its log and of dockerFile
	dockerSum   [sha256.Size]byte // the checksum of dockerFile; guarded by saving
}

// file is the name of a record in its container's directory.
const file = "container.json"

// Open reads the records below a daemon's data root. A record that cannot be read is reported to the
// board, and all that its container has stays. A directory without a record belongs to a container whose
// creation or removal was cut off.
func Open(dataRoot string, board *health.Board, log *slog.Logger) (*Store, error) {
	s := &Store{root: filepath.Join(dataRoot, "containers"), log: log, entries: map[string]*Entry{}, names: map[string]string{}}
	if err := os.MkdirAll(s.root, 0o711); err != nil {
		return nil, err
	}
	dirs, err := os.ReadDir(s.root)
	if err != nil {
		return nil, err
	}
	for _, dir := range dirs {
		id := dir.Name()
		rec, damage, err := s.load(id)
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			board.Set(health.Damaged, "the record of container "+id, "its files are left untouched; create the container again: "+err.Error())
			s.unreadable = append(s.unreadable, id)
			continue
		}
		if damage != nil {
			log.Warn("a container's damaged record was replaced by its copy", "container", id, "err", damage)
		}
		if _, taken := s.names[rec.Name]; taken {
			log.Warn("two containers have one name", "name", rec.Name)
		}
		s.names[rec.Name] = id
		s.entries[id] = s.Entry(rec)
		s.addDockerFile(id)
	}
	return s, nil
}

// load reads a container's record. damage is not nil if the file was damaged and its copy was used instead.
func (s *Store) load(id string) (rec Record, damage, err error) {
	_, damage, err = atomicfile.Load(s.File(id, file), func(data []byte) error {
		rec = Record{}
		if err := json.Unmarshal(data, &rec); err != nil {
			return err
		}
		if rec.ID != id || rec.Config == nil || rec.HostConfig == nil {
			return errors.New("incomplete record")
		}
		return nil
	})
	return rec, damage, err
}

// Dir returns the directory of a container's files.
func (s *Store) Dir(id string) string { return filepath.Join(s.root, id) }

// File returns the path of one of a container's files.
func (s *Store) File(id, name string) string { return filepath.Join(s.root, id, name) }

// LogPath returns the path of a container's log, whose name is Docker's.
func (s *Store) LogPath(id string) string { return s.File(id, id+"-json.log") }

// Entry returns the entry of a container that is being created. Find returns it once it is added.
func (s *Store) Entry(rec Record) *Entry {
	return &Entry{ID: rec.ID, Rec: rec, path: s.File(rec.ID, file), saving: keylock.NewMutex(), log: s.LogPath(rec.ID), docker: s.File(rec.ID, dockerFile)}
}

// Add adds a container to the store.
func (s *Store) Add(e *Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries[e.ID] = e
}

// Drop removes a container and its names from the store, but not from the disk.
func (s *Store) Drop(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.entries, id)
	for name, owner := range s.names {
		if owner == id {
			delete(s.names, name)
		}
	}
}

// Erase removes a container's directory, its record first: what a crash leaves is removed by the next
// daemon.
func (s *Store) Erase(id string) error {
	return errors.Join(atomicfile.Remove(s.File(id, file)), os.RemoveAll(s.Dir(id)))
}

// Kept returns the ids of all containers, also of those whose record cannot be read: their files must
// not be removed.
func (s *Store) Kept() map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	ids := map[string]bool{}
	for id := range s.entries {
		ids[id] = true
	}
	for _, id := range s.unreadable {
		ids[id] = true
	}
	return ids
}

// Find returns the container that ref means: an id or the beginning of one, a name, or the name of a
// link.
func (s *Store) Find(ref string) (*Entry, error) {
	if parent, alias, ok := strings.Cut(strings.Trim(ref, "/"), "/"); ok {
		return s.linked(parent, alias)
	}
	return s.find(ref)
}

// find is Find without the names of links.
func (s *Store) find(ref string) (*Entry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ref == "" {
		return nil, errs.Invalidf("No container name or ID supplied")
	}
	if e := s.entries[ref]; e != nil {
		return e, nil
	}
	if id, ok := s.names[strings.TrimPrefix(ref, "/")]; ok {
		if e := s.entries[id]; e != nil {
			return e, nil
		}
	}
	var found []*Entry
	for id, e := range s.entries {
		if strings.HasPrefix(id, ref) {
			found = append(found, e)
		}
	}
	switch len(found) {
	case 0:
		return nil, errs.NotFoundf("No such container: %s", ref)
	case 1:
		return found[0], nil
	default:
		return nil, errs.NotFoundf("Multiple IDs found with provided prefix: %s", ref)
	}
}

// FindReferenced returns the container that a request for another container refers to. If there is none, the
// request is invalid. The error is not "not found", because the docker command would then pull an image.
func (s *Store) FindReferenced(ref string) (*Entry, error) {
	e, err := s.Find(ref)
	if err != nil {
		return nil, errs.Invalidf("%s", err)
	}
	return e, nil
}

// FindRunning returns the record of a container whose namespaces another one joins. It returns an error if the
// container does not run.
func (s *Store) FindRunning(ref string) (Record, error) {
	e, err := s.FindReferenced(ref)
	if err != nil {
		return Record{}, err
	}
	rec := e.View()
	if !rec.State.Running() {
		return rec, NotRunning(rec.ID)
	}
	return rec, nil
}

// NotRunning returns Docker's error for requests that need a running container.
func NotRunning(id string) error {
	return errs.Conflictf("container %s is not running", id)
}

// All returns the records of all containers, the newest first.
func (s *Store) All() []Record {
	s.mu.Lock()
	entries := slices.Collect(maps.Values(s.entries))
	s.mu.Unlock()
	list := make([]Record, 0, len(entries))
	for _, e := range entries {
		list = append(list, e.View())
	}
	slices.SortFunc(list, func(a, b Record) int { return cmp.Or(b.Created.Compare(a.Created), strings.Compare(a.ID, b.ID)) })
	return list
}

// Reserve reserves a name for a container. It fails if another container has the name.
func (s *Store) Reserve(name, id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if owner, taken := s.names[name]; taken && owner != id {
		return errs.Conflictf("Conflict. The container name \"/%s\" is already in use by container %q. You have to remove (or rename) that container to be able to reuse that name.", name, owner)
	}
	s.names[name] = id
	return nil
}

// Free releases a container's name.
func (s *Store) Free(name, id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.names[name] == id {
		delete(s.names, name)
	}
}

// images returns the ids of the images that a container uses: its own, also by the manifest for its
// platform, and those that it mounts.
func (rec Record) images() []string {
	all := []string{rec.ImageID}
	if rec.Manifest != nil {
		all = append(all, rec.Manifest.Digest.String())
	}
	for _, m := range rec.Mounts {
		if m.Type == mount.TypeImage {
			all = append(all, m.Source)
		} else if m.Files != "" {
			all = append(all, m.Files)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// UserOfImage returns a container that uses an image, a running one if there is one.
func (s *Store) UserOfImage(imageID string) (user string, running bool) {
	for _, rec := range s.All() {
		if !slices.Contains(rec.images(), imageID) {
			continue
		}
		if rec.State.Running() || rec.State.Status == container.StateRestarting {
			return rec.ID, true
		}
		user = rec.ID
	}
	return user, false
}

// UsersOfImages returns the containers that use each image, by the image's id.
func (s *Store) UsersOfImages() map[string][]string {
	users := map[string][]string{}
	for _, rec := range s.All() {
		for _, id := range rec.images() {
			users[id] = append(users[id], rec.ID)
		}
	}
	return users
}

// UsersOfVolume returns the containers that refer to a volume.
func (s *Store) UsersOfVolume(name string) (ids []string) {
	for _, rec := range s.All() {
		if slices.ContainsFunc(rec.MountPoints(), func(m container.MountPoint) bool { return m.Type == mount.TypeVolume && m.Name == name }) {
			ids = append(ids, rec.ID)
		}
	}
	return ids
}

// View returns a copy of the record.
func (e *Entry) View() Record {
	e.Mu.Lock()
	defer e.Mu.Unlock()
	return e.Rec
}

// Update changes the record and writes it to disk. It can be called concurrently: the newest record is
// written last.
func (e *Entry) Update(change func(*Record)) error {
	e.Mu.Lock()
	change(&e.Rec)
	e.Mu.Unlock()
	return e.Save()
}

// Save writes the record to disk and syncs it, so that the container can be started after a power cut.
func (e *Entry) Save() error {
	e.saving.Lock()
	defer e.saving.Unlock()
	data, err := json.Marshal(e.View())
	if err != nil {
		return err
	}
	err = atomicfile.Save(e.path, data)
	e.writeDockerFile()
	return err
}
