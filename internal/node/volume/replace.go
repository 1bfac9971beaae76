package volume

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/events"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/errs"
)

// The methods in this file are the steps by which a volume leaves this host or gets other data. transfer is the id of
// a cluster.Transfer. Each step can be repeated after a power cut.

// seal keeps containers from mounting a volume.
type seal struct {
	Transfer string
	Name     string // a volume that has been renamed is not sealed any more
	Reason   string
	Before   *seal `json:",omitempty"` // of an earlier transfer; it holds again if this one is undone
}

func (r record) sealed() bool { return r.Sealed != nil && r.Sealed.Name == r.Name }

// sealer returns the transfer that has sealed the volume, or "".
func (r record) sealer() string {
	if !r.sealed() {
		return ""
	}
	return r.Sealed.Transfer
}

func (r record) sealedBy(transfer string) bool { return r.sealed() && r.Sealed.Transfer == transfer }

// id distinguishes the volume from other volumes that this host has had under its name.
func (r record) id() string {
	if r.ID != "" {
		return r.ID
	}
	return strconv.FormatInt(r.Created.UnixNano(), 36)
}

// Data describes a volume whose data is on this host's disk.
type Data struct {
	Path     string // a container may change what is below it
	ID       string
	Labels   map[string]string
	SealedBy string // a transfer, or ""
	// Immovable says why the volume must not leave this host, or is nil.
	Immovable error
}

// Data returns the data of a volume.
func (s *Store) Data(name string) (Data, error) {
	r, err := s.readLocal(name)
	if errors.Is(err, fs.ErrNotExist) {
		return Data{}, errs.NotFoundf("it has no volume %s", name)
	}
	return Data{Path: s.dataOf(r), ID: r.id(), Labels: r.exportedLabels(), SealedBy: r.sealer(), Immovable: r.checkOwned()}, err
}

func (s *Store) readLocal(name string) (record, error) {
	if err := checkName(name); err != nil {
		return record{}, err
	}
	r, err := s.read(name)
	if err == nil && !r.onDisk() {
		err = errs.Conflictf("its volume %s has a plugin or mount options, so its data is not on the node's disk", name)
	}
	return r, err
}

// edit calls do with the lock and the record of a volume. It does nothing if there is no such volume.
func (s *Store) edit(ctx context.Context, name string, do func(record) error) error {
	unlock, err := s.busy.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	r, err := s.readLocal(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return do(r)
}

// checkUnmounted returns errdefs.ErrUnavailable if a container has the volume mounted.
func (s *Store) checkUnmounted(name string) error {
	for _, id := range s.using.of(name) {
		return errs.Unavailablef("volume %s is in use by the container %.12s: stop it", name, id)
	}
	return nil
}

// Seal keeps containers from mounting a volume, if this host has it. They get reason in the error.
func (s *Store) Seal(ctx context.Context, name, transfer, reason string) error {
	return s.edit(ctx, name, func(r record) error {
		if err := cmp.Or(r.checkOwned(), s.checkUnmounted(name)); err != nil {
			return err
		}
		next := &seal{Transfer: transfer, Name: name, Reason: reason}
		if r.sealedBy(transfer) {
			next.Before = r.Sealed.Before
		} else if r.sealed() {
			next.Before = r.Sealed
		}
		r.Sealed = next
		return s.save(r)
	})
}

// Unseal undoes the Seal of a transfer. If transfer is empty, it undoes any.
func (s *Store) Unseal(ctx context.Context, name, transfer string) error {
	return s.edit(ctx, name, func(r record) error {
		if !r.sealed() || transfer != "" && !r.sealedBy(transfer) {
			return nil
		}
		if r.Sealed = r.Sealed.Before; transfer == "" {
			r.Sealed = nil
		}
		defer Keeper{s}.signal()
		return s.save(r)
	})
}

// Drop deletes a volume if a transfer has sealed it, even if ended containers refer to it.
func (s *Store) Drop(ctx context.Context, name, transfer string) error {
	return s.edit(ctx, name, func(r record) error {
		if !r.sealedBy(transfer) {
			return nil
		}
		if err := s.checkMounts(r); err != nil {
			return err
		}
		defer s.event(events.ActionDestroy, r, nil)
		return s.removeDir(r)
	})
}

// AsideName returns the name of a volume after it has been set aside.
func AsideName(name, suffix string) string {
	return name[:min(len(name), maxName-len(suffix))] + suffix
}

// SetAside renames a volume to its AsideName, if it has the id.
func (s *Store) SetAside(ctx context.Context, name, id, suffix string) error {
	return s.edit(ctx, name, func(r record) error {
		if r.id() != id {
			return nil
		}
		defer s.event(events.ActionDestroy, r, nil)
		return s.setAside(r, suffix)
	})
}

// setAside renames a volume, or deletes it if it has no data. The caller holds its lock.
func (s *Store) setAside(r record, suffix string) error {
	s.readers.stop(r.Name)
	if err := cmp.Or(r.checkOwned(), s.checkUnmounted(r.Name)); err != nil {
		return err
	}
	if isEmpty(s.dataOf(r)) || (Contents{s}).disposable(&r) {
		return s.removeDir(r)
	}
	if err := unix.Renameat2(unix.AT_FDCWD, s.dir(r.Name), unix.AT_FDCWD, s.dir(AsideName(r.Name, suffix)), unix.RENAME_NOREPLACE); err != nil {
		return &os.LinkError{Op: "rename", Old: r.Name, New: AsideName(r.Name, suffix), Err: err}
	}
	return atomicfile.SyncDir(s.root)
}

// isEmpty reports whether path is an empty directory. It is false if the directory cannot be read.
func isEmpty(path string) bool {
	dir, err := os.Open(path)
	if err == nil {
		defer dir.Close()
		_, err = dir.Readdirnames(1)
	}
	return errors.Is(err, io.EOF)
}

// TransferDir returns the directory for the files of a transfer. No container can reach it.
func (s *Store) TransferDir(transfer string) string {
	return filepath.Join(s.root, ".transfers", transfer)
}

func (s *Store) incomingDir(name, transfer string) string {
	return filepath.Join(s.TransferDir(transfer), "volumes", name)
}

// RemoveTransferDir removes s.TransferDir so that a power cut does not bring it back, since the leader asks only once.
func RemoveTransferDir(s *Store, transfer string) error {
	dir := s.TransferDir(transfer)
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if err := atomicfile.SyncDir(filepath.Dir(dir)); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// Incoming returns the directory in which a transfer puts the data of a volume.
func (s *Store) Incoming(name, transfer string) string {
	return filepath.Join(s.incomingDir(name, transfer), "_data")
}

// Prepare makes a volume of the data in Incoming, and writes it to disk. It is kept until Mark says otherwise.
func (s *Store) Prepare(v cluster.TransferVolume, transfer string) error {
	name := v.Name
	data, err := os.Open(s.Incoming(name, transfer))
	if err != nil {
		return err
	}
	defer data.Close()
	if err := unix.Syncfs(int(data.Fd())); err != nil {
		return os.NewSyscallError("syncfs", err)
	}
	raw, err := json.MarshalIndent(record{Name: name, ID: transfer, VolumeID: v.ID, Kept: true, Created: time.Now(), Labels: v.Labels}, "", "  ")
	if err != nil {
		return err
	}
	dir := s.incomingDir(name, transfer)
	return errors.Join(os.Chmod(dir, 0o701), atomicfile.Save(filepath.Join(dir, recordFile), raw))
}

// Install puts a prepared volume in its place. One that this host has under its name is set aside.
func (s *Store) Install(ctx context.Context, name, transfer, suffix string) error {
	return s.replace(ctx, name, transfer, suffix, s.incomingDir(name, transfer))
}

// Reinstall is Install for the volume v.Original, which has been set aside or is being renamed. It gets the stack of v.
func (s *Store) Reinstall(ctx context.Context, v cluster.TransferVolume, transfer, suffix string) error {
	aside, name, found := v.Original, v.Name, false
	err := s.edit(ctx, aside, func(r record) error {
		r.ID, r.VolumeID, r.Sealed, found = transfer, cmp.Or(v.ID, r.VolumeID), nil, true
		if err := cmp.Or(r.checkOwned(), s.checkUnmounted(aside)); err != nil {
			return err
		}
		s.readers.stop(aside)
		r.setStack(v.Labels[cluster.LabelStack])
		if err := s.save(r); err != nil {
			return err
		}
		return s.replace(ctx, name, transfer, suffix, s.dir(aside))
	})
	if found || err != nil {
		return err
	}
	return s.replace(ctx, name, transfer, suffix, s.dir(aside)) // aside is gone: succeeds only if an earlier call has renamed it
}

// replace renames dir into place as the volume name, and sets an existing volume of that name aside. It does nothing if
// the existing volume has the id of the transfer, since the step is then done.
func (s *Store) replace(ctx context.Context, name, transfer, suffix, dir string) error {
	unlock, err := s.busy.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	old, err := s.readLocal(name)
	exists := err == nil
	switch {
	case exists && old.ID == transfer:
		return nil
	case !exists && !errors.Is(err, fs.ErrNotExist):
		return err
	}
	if _, err := os.Stat(filepath.Join(dir, recordFile)); err != nil {
		return errs.NotFoundf("the copy of volume %s is gone: %v", name, err)
	}
	defer s.event(events.ActionCreate, record{Name: name}, nil)
	s.renaming.Lock()
	defer s.renaming.Unlock()
	if exists {
		if err := s.setAside(old, suffix); err != nil {
			return err
		}
	}
	if err := os.Rename(dir, s.dir(name)); err != nil {
		return err
	}
	return atomicfile.SyncDir(s.root)
}
