package volume

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/checkout"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// record is a volume's volume.json.
type record struct {
	Name    string
	Created time.Time
	Labels  map[string]string
	Options map[string]string

	// ID is set if the data has come from another node or from a backup; see record.id.
	ID     string `json:",omitempty"`
	Sealed *seal  `json:",omitempty"`

	// VolumeID, Kept and Replica are those of the swarm's cluster.LocalVolume; see kept.go.
	VolumeID string                `json:",omitempty"`
	Kept     bool                  `json:",omitempty"`
	Replica  *cluster.ReplicaMount `json:",omitempty"`
	// Named means that a service names the kept volume, so that a removal only sets it aside.
	Named bool `json:",omitempty"`

	// Hostnames has the host names of the replicas that use the volume, by SERVICE.SLOT; see hostnames.go.
	Hostnames map[string]string `json:",omitempty"`

	Copy checkout.State `json:",omitzero"` // see copies.go

	// Borrowed is the directory of another engine that has the data; see borrow.go.
	Borrowed string `json:",omitempty"`
	// Path is the directory with the data. If it is empty, that is _data beside the record.
	Path string `json:",omitempty"`

	// The remaining fields are set only for a plugin's volume.

	Driver string `json:",omitempty"`
	Scope  string `json:",omitempty"`
	// Mounted has the mount point by holder, for each Mount request to the plugin. It is empty until the
	// plugin has responded. It is stored because containers outlive the daemon.
	Mounted map[string]string `json:",omitempty"`

	described pluginVolume // as the plugin describes it, if it was asked
}

// driver returns the name of the volume's driver.
func (r record) driver() string { return cmp.Or(r.Driver, hostinfo.VolumeLocal) }

const recordFile = "volume.json"

// Prefixes of the directories of volumes that are being created or removed. New removes such leftovers of an
// earlier daemon, but no other hidden directories.
const (
	creatingPrefix = ".new-"
	removingPrefix = ".gone-"
)

// dir returns a volume's directory. The name of a plugin's volume need not be a valid file name, so it may be
// escaped.
func (s *Store) dir(name string) string {
	if !validName.MatchString(name) {
		name = "%" + url.PathEscape(name)
	}
	return filepath.Join(s.root, name)
}

func (s *Store) data(name string) string { return filepath.Join(s.dir(name), "_data") }
func (s *Store) file(name string) string { return filepath.Join(s.dir(name), recordFile) }

var validName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]+$`)

const maxName = 255 // maximum length of a file name, in bytes

func checkName(name string) error {
	if len(name) == 1 {
		return errs.Invalidf("volume name is too short, names should be at least two alphanumeric characters")
	}
	if !validName.MatchString(name) {
		return errs.Invalidf("%q includes invalid characters for a local volume name, only \"[a-zA-Z0-9][a-zA-Z0-9_.-]\" are allowed. If you intended to pass a host directory, use absolute path", name)
	}
	if len(name) > maxName {
		return errs.Invalidf("volume name is too long")
	}
	return nil
}

// checkPluginVolumeName validates the name of a plugin's volume, which may be an address.
func checkPluginVolumeName(name string) error {
	if name == "" || len("%"+url.PathEscape(name)) > maxName || strings.ContainsFunc(name, func(c rune) bool { return c < ' ' || c == 0x7f }) {
		return errs.Invalidf("volume name is empty, too long or has control characters")
	}
	return nil
}

func (s *Store) read(name string) (record, error) {
	var r record
	if checkPluginVolumeName(name) != nil {
		return r, fs.ErrNotExist
	}
	_, damage, err := atomicfile.Load(s.file(name), func(raw []byte) error { r = record{}; return json.Unmarshal(raw, &r) })
	if err != nil {
		return r, fmt.Errorf("volume %q: %w", name, err)
	}
	if damage != nil {
		s.log.Warn("a volume's damaged record was replaced by its copy", "volume", name, "err", damage)
	}
	if r.Name != name { // it has been renamed
		r.Name, r.Replica, r.Named = name, nil, false
	}
	r.takeHostnames()
	return r, nil
}

// save rewrites the record of an existing volume.
func (s *Store) save(r record) error {
	raw, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return atomicfile.Save(s.file(r.Name), raw)
}

// write creates a volume's directory under a temporary name and renames it into place.
func (s *Store) write(r record) error {
	tmp, err := os.MkdirTemp(s.root, creatingPrefix)
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	raw, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if err := os.Chmod(tmp, 0o701); err != nil {
		return err
	}
	if r.Driver == "" && r.Borrowed == "" {
		if err := os.Mkdir(filepath.Join(tmp, "_data"), 0o755); err != nil {
			return err
		}
	}
	if err := atomicfile.Save(filepath.Join(tmp, recordFile), raw); err != nil {
		return err
	}
	if err := os.Rename(tmp, s.dir(r.Name)); err != nil {
		return err
	}
	return atomicfile.SyncDir(s.root)
}

// all returns the records of all volumes, sorted by name, and a warning for each unreadable one.
func (s *Store) all() (list []record, warnings []string, err error) {
	entries, err := os.ReadDir(s.root)
	if err != nil {
		return nil, nil, err
	}
	for _, e := range entries {
		if !e.IsDir() || strings.HasPrefix(e.Name(), ".") {
			continue
		}
		name := e.Name()
		if escaped, ok := strings.CutPrefix(name, "%"); ok {
			if name, err = url.PathUnescape(escaped); err != nil {
				continue // not a directory of ours
			}
		}
		r, err := s.read(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			warnings = append(warnings, err.Error())
			continue
		}
		list = append(list, r)
	}
	return list, warnings, nil
}

// repairRecords ensures that every local volume has a record. If the record and its copy are lost, it writes
// one without labels and options, so that the data stays accessible. A plugin's volume has no data here, and
// is found again through its plugin.
func (s *Store) repairRecords() error {
	entries, err := os.ReadDir(s.root)
	if err != nil {
		return fmt.Errorf("volumes: %w", err)
	}
	for _, e := range entries {
		if _, err := os.Stat(s.data(e.Name())); err != nil || !validName.MatchString(e.Name()) {
			continue
		}
		_, err := s.read(e.Name())
		if err == nil {
			continue
		}
		s.health.Set(health.Damaged, "the record of volume "+e.Name(), "its data is still there, but its labels and options are lost: "+err.Error())
		if err = atomicfile.SetAside(s.file(e.Name())); err == nil || errors.Is(err, fs.ErrNotExist) {
			err = s.save(record{Name: e.Name(), Created: time.Now()})
		}
		if err != nil { // a full disk makes this volume unusable, but must not stop the daemon
			s.log.Error("cannot rewrite the record of a volume", "volume", e.Name(), "err", err)
		}
	}
	return nil
}

func (s *Store) api(r record) volume.Volume {
	v := volume.Volume{
		Name: r.Name, Driver: r.driver(), Scope: cmp.Or(r.Scope, scopeLocal), Mountpoint: r.described.Mountpoint,
		Labels: r.Labels, Options: r.Options, Status: r.described.Status,
	}
	if r.Driver == "" {
		v.Mountpoint = s.dataOf(r)
	}
	if r.Kept {
		v.Status = map[string]any{cluster.StatusKept: true}
	}
	created := r.Created
	if at, err := time.Parse(time.RFC3339, r.described.CreatedAt); err == nil && !at.IsZero() {
		created = at
	}
	if !created.IsZero() {
		v.CreatedAt = created.Format(time.RFC3339)
	}
	return v
}
