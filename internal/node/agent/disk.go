package agent

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

// record is the state of a task on disk.
type record struct {
	Task   *nodeapi.WantedTask
	Status cluster.Status
	Steps  []skepapi.Step `json:",omitempty"`
	Gone   bool           `json:",omitempty"` // the task is no longer assigned to this node
}

// validID reports whether id is safe as a file name: up to 64 lower-case letters and digits.
func validID(id string) bool {
	return id != "" && len(id) <= 64 && strings.Trim(id, "abcdefghijklmnopqrstuvwxyz0123456789") == ""
}

func (a *Agent) file(id string) string { return filepath.Join(a.cfg.Dir, "tasks", id+".json") }

// redactedAuth replaces registry credentials on disk, because only managers store them.
const redactedAuth = "-"

// save writes a task's record. It does not sync, because a power failure that loses the record also ends the
// container.
func (a *Agent) save(r record) error {
	r.Steps = a.trail.of(r.Task.ID)
	if r.Task.RegistryAuth != "" {
		task := *r.Task
		task.RegistryAuth, r.Task = redactedAuth, &task
	}
	raw, err := json.Marshal(r)
	if err != nil {
		return err
	}
	path := a.file(r.Task.ID)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	if err := faultfs.WriteFile(path+".new", raw, 0o600); err != nil {
		return err
	}
	if faultfs.Rename(path+".new", path) == nil {
		return nil
	}
	return errors.Join(faultfs.RemoveAll(path), faultfs.Rename(path+".new", path)) // path is not a regular file
}

// erase removes a task's record and its payloads.
func (a *Agent) erase(id string) error {
	err := faultfs.Remove(a.file(id))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return errors.Join(err, faultfs.RemoveAll(a.payloadDir(id)))
}

// load returns the tasks on disk. It skips unreadable records, because the manager's next complete assignment
// includes those tasks again.
func (a *Agent) load() ([]record, error) {
	entries, err := os.ReadDir(filepath.Join(a.cfg.Dir, "tasks"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var all []record
	for _, e := range entries {
		id, ok := strings.CutSuffix(e.Name(), ".json")
		if !ok || !validID(id) {
			continue
		}
		var r record
		raw, err := os.ReadFile(a.file(id))
		if err == nil {
			err = json.Unmarshal(raw, &r)
		}
		if err == nil && (r.Task == nil || r.Task.ID != id || r.Task.Spec == nil) {
			err = errors.New("incomplete record")
		}
		if err != nil {
			a.log.Warn("ignoring an unreadable task record", "task", id, "err", err)
			continue
		}
		all = append(all, r)
	}
	return all, nil
}
