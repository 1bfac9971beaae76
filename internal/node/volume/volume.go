// Package volume manages a host's volumes: named directories under the data root with their labels and mount
// options, and the records of plugins' volumes. It knows containers only as the ids that hold a volume.
// engine and httpapi call it.
package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/sys/mountinfo"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Anonymous is the label of a volume that was created without a name.
const Anonymous = "com.docker.volume.anonymous"

// Config configures a Store.
type Config struct {
	// Root has one directory for each volume, in Docker's layout: NAME/_data is the data, NAME/volume.json
	// the metadata.
	Root string
	// RunDir has a mount for each holder of a managed plugin's volume.
	RunDir string
	// Holders returns the ids of the containers, running or not, that refer to a volume. The Store itself
	// tracks those that have it mounted.
	Holders func(name string) []string
	// Plugins provides the volume plugins. If it is nil, there are none.
	Plugins *pluginclient.Registry
	// Sealed reports whether a stack is sealed, which limits the number of its volumes. It may be nil.
	Sealed func(stack string) bool
	// Publish receives volume events. It has the signature of the method of *engine.Engine.
	Publish func(typ events.Type, action events.Action, actor events.Actor)
	Health  *health.Board
	Log     *slog.Logger
}

// Store manages the volumes of one daemon. Their metadata is only on disk; memory has just the holders of
// mounts.
type Store struct {
	root    string
	pins    pins
	holders func(string) []string
	sealed  func(string) bool
	plugins *pluginclient.Registry
	publish func(events.Type, events.Action, events.Actor)
	health  *health.Board
	log     *slog.Logger

	using holderSet
	busy  keylock.Keyed // locked by name while a volume changes

	readers readerSet // see Lender

	unwrittenCopies sync.Map      // has the names of the volumes for WatchCopies
	candidates      sync.Map      // of candidate, by volume
	newCopy         chan struct{} // wakes WatchCopies; capacity 1
	adopted         atomic.Bool   // using has the containers that an earlier daemon has started

	renaming sync.RWMutex  // held while a volume takes the place of another, so that Report sees one of them
	changed  chan struct{} // capacity 1
}

// New opens the volumes under cfg.Root and finishes interrupted removals.
func New(cfg Config) (*Store, error) {
	s := &Store{
		root: cfg.Root, holders: cfg.Holders, sealed: cfg.Sealed, plugins: cfg.Plugins, publish: cfg.Publish,
		health: cfg.Health, log: cfg.Log, changed: make(chan struct{}, 1), newCopy: make(chan struct{}, 1),
	}
	if s.holders == nil {
		s.holders = func(string) []string { return nil }
	}
	if s.publish == nil {
		s.publish = func(events.Type, events.Action, events.Actor) {}
	}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	s.pins = pins{cfg.RunDir, s.log}
	if err := os.MkdirAll(s.root, 0o701); err != nil {
		return nil, fmt.Errorf("volumes: %w", err)
	}
	for _, unfinished := range []string{creatingPrefix + "*", removingPrefix + "*"} {
		left, err := filepath.Glob(filepath.Join(s.root, unfinished))
		if err != nil {
			return nil, fmt.Errorf("volumes: %w", err)
		}
		for _, dir := range left {
			if err := os.RemoveAll(dir); err != nil {
				return nil, fmt.Errorf("volumes: %w", err)
			}
		}
	}
	return s, s.repairRecords()
}

// Create creates a volume, or returns the existing one of that name. If the name is empty, the volume is
// anonymous.
func (s *Store) Create(ctx context.Context, req volume.CreateRequest) (volume.Volume, error) {
	old, _ := s.read(req.Name) // Hold reads it again, and returns any error
	if err := labels.Check(labels.Volume, req.Labels, old.Labels); err != nil {
		return volume.Volume{}, err
	}
	return s.Hold(ctx, req, "")
}

// Hold is Create for a container that is being created: the volume is in use by holder from the start, until
// Unmount. If holder is empty, the volume is not held.
func (s *Store) Hold(ctx context.Context, req volume.CreateRequest, holder string) (volume.Volume, error) {
	if req.Name == "" {
		req.Name = fmt.Sprintf("%x", ident.RandomBytes(32))
		req.Labels = withLabel(req.Labels, Anonymous)
		req.Driver = cmp.Or(req.Driver, hostinfo.VolumeLocal)
	}
	if req.Driver == "default" {
		req.Driver = hostinfo.VolumeLocal
	}
	unlock, err := s.busy.Lock(ctx, req.Name)
	if err != nil {
		return volume.Volume{}, err
	}
	defer unlock()
	r, err := s.getOrCreate(ctx, req)
	if err != nil {
		return volume.Volume{}, fmt.Errorf("create %s: %w", req.Name, err)
	}
	s.using.add(r.Name, holder)
	Contents{s}.track(r)
	return s.api(r), nil
}

// getOrCreate returns the requested volume, and creates it if it does not exist. The caller holds the
// volume's lock.
func (s *Store) getOrCreate(ctx context.Context, req volume.CreateRequest) (record, error) {
	if req.ClusterVolumeSpec != nil {
		return record{}, errs.NotImplementedf("cluster volumes are not supported yet")
	}
	r, err := s.read(req.Name)
	if err == nil {
		exists, err := s.describe(ctx, &r)
		if err == nil && !exists {
			// describe also reports a volume as missing while the plugin's storage fails.
			exists, err = s.inPlugin(ctx, r) // unconfirmed, an empty local volume could replace it
		}
		if err != nil {
			return r, err
		}
		if exists {
			return r, r.checkMatches(req)
		}
		if len(s.users(r.Name)) > 0 { // containers expect its data
			return r, errs.Conflictf("found references to volume '%s' in driver '%s' but the volume was not found in the driver -- you may need to remove containers referencing this volume: volume name must be unique", r.Name, r.Driver)
		}
		if err := s.removeDir(r); err != nil {
			return r, err
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return r, err
	}
	if err := s.checkCount(req.Labels[cluster.LabelStack]); err != nil {
		return r, err
	}
	r = record{Name: req.Name, Created: time.Now(), Labels: req.Labels, Options: req.DriverOpts}
	if err := s.chooseDriver(ctx, &r, req.Driver); err != nil {
		return r, err
	}
	if err := s.write(r); err != nil {
		return r, err
	}
	s.event(events.ActionCreate, r, nil)
	return r, nil
}

// checkCount returns an error if a stack is sealed and has all the volumes that it may have.
func (s *Store) checkCount(stack string) error {
	if s.sealed == nil || !s.sealed(stack) {
		return nil
	}
	all, _, err := s.all()
	if all = slices.DeleteFunc(all, func(r record) bool { return r.Labels[cluster.LabelStack] != stack }); len(all) >= cluster.SealedVolumes {
		return errs.Conflictf("the sealed stack %s has %d volumes on this node, and may not have more", stack, len(all))
	}
	return err
}

// checkMatches returns an error if an existing volume differs from the request. A request without a driver
// and options matches any volume.
func (r record) checkMatches(req volume.CreateRequest) error {
	if req.Driver != "" && !pluginclient.SameName(req.Driver, r.driver()) {
		return errs.Conflictf("driver '%s' already has volume '%s': volume name must be unique", r.driver(), r.Name)
	}
	if len(req.DriverOpts) > 0 && !maps.Equal(req.DriverOpts, r.Options) {
		return errs.Conflictf("the volume exists with the options %s, not with %s", formatOptions(r.Options), formatOptions(req.DriverOpts))
	}
	return nil
}

// formatOptions formats options as on the command line, with passwords masked.
func formatOptions(opts map[string]string) string {
	if len(opts) == 0 {
		return "none"
	}
	var words []string
	for _, k := range slices.Sorted(maps.Keys(opts)) {
		words = append(words, maskPasswords(k+"="+opts[k]))
	}
	return strings.Join(words, ",")
}

func withLabel(labels map[string]string, key string) map[string]string {
	all := map[string]string{key: ""}
	for k, v := range labels {
		all[k] = v
	}
	return all
}

// event publishes an event about a volume. For a named volume it also signals Changed.
func (s *Store) event(action events.Action, r record, extraAttrs map[string]string) {
	if _, anonymous := r.Labels[Anonymous]; !anonymous {
		Keeper{s}.signal()
	}
	attrs := map[string]string{"driver": r.driver()}
	for k, v := range extraAttrs {
		attrs[k] = v
	}
	s.publish(events.VolumeEventType, action, events.Actor{ID: r.Name, Attributes: attrs})
}

// Inspect returns a volume. If it does not exist, the error is errdefs.ErrNotFound.
func (s *Store) Inspect(ctx context.Context, name string) (volume.Volume, error) {
	r, err := s.find(ctx, name)
	if err != nil {
		return volume.Volume{}, err
	}
	return s.api(r), nil
}

// find returns a volume that has a record on this host, or that only a plugin knows.
func (s *Store) find(ctx context.Context, name string) (record, error) {
	r, err := s.read(name)
	exists := err == nil
	if errors.Is(err, fs.ErrNotExist) {
		r = record{Name: name}
		exists, err = s.probe(ctx, &r), nil
	} else if err == nil {
		exists, err = s.describe(ctx, &r)
	}
	switch {
	case err != nil:
		return r, fmt.Errorf("get %s: %w", name, err)
	case !exists:
		return r, errs.NotFoundf("get %s: no such volume", name)
	}
	return r, nil
}

// users returns the ids of the containers that refer to a volume and of the holders that have it mounted.
func (s *Store) users(name string) []string {
	ids := slices.Concat(s.holders(name), s.using.of(name))
	slices.Sort(ids)
	return slices.Compact(ids)
}

// Remove removes a volume that no container holds. With force, an unknown volume is not an error, and the
// record is removed even if the volume's plugin does not respond or cannot tell whether it has the volume.
func (s *Store) Remove(ctx context.Context, name string, force bool) error {
	unlock, err := s.busy.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	r, err := s.read(name)
	if errors.Is(err, fs.ErrNotExist) {
		if r = (record{Name: name}); !s.probe(ctx, &r) {
			if force {
				return nil
			}
			return errs.NotFoundf("get %s: no such volume", name)
		}
	} else if err != nil {
		return err
	}
	if err := s.remove(ctx, r, force); err != nil {
		return fmt.Errorf("remove %s: %w", r.Name, err)
	}
	return nil
}

// RemoveAnonymous is Remove for a volume that was created without a name. It spares one that a replica has taken over.
func (s *Store) RemoveAnonymous(ctx context.Context, name string) error {
	unlock, err := s.busy.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	r, err := s.read(name)
	if errors.Is(err, fs.ErrNotExist) || err == nil && (r.Replica != nil || r.Kept) {
		return nil
	}
	if err != nil {
		return err
	}
	return s.remove(ctx, r, false)
}

// remove removes a volume unless it is in use. The caller holds the volume's lock.
func (s *Store) remove(ctx context.Context, r record, force bool) error {
	if ids := s.users(r.Name); len(ids) > 0 {
		return errs.Conflictf("volume is in use - [%s]", strings.Join(ids, ", "))
	}
	if r.Driver == "" {
		if err := unmount(s.data(r.Name)); err != nil {
			return err
		}
		if err := s.checkMounts(r); err != nil {
			return err
		}
	} else if err := s.removePluginVolume(ctx, r); err != nil {
		if !force || answered(err) {
			return err
		}
		s.log.Warn("removing only the record of a volume; it may still exist in its plugin", "volume", r.Name, "driver", r.Driver, "err", err)
	}
	undo, discard := Keeper{s}.noteRemoval(r), s.removeDir
	if r.Kept && r.Named && r.checkOwned() == nil { // the user may have meant a volume of that name on another computer
		discard = func(r record) error { return s.setAside(r, cluster.RemovedSuffix(time.Now())) }
	}
	if err := discard(r); err != nil {
		undo()
		return err
	}
	s.event(events.ActionDestroy, r, nil)
	return nil
}

// checkMounts returns an error if the host has a mount inside a volume, because removing the volume would
// delete the mounted files too.
func (s *Store) checkMounts(r record) error {
	dir, err := filepath.EvalSymlinks(cmp.Or(r.Path, s.dir(r.Name))) // mountinfo has resolved paths
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	inside, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	if err != nil || len(inside) == 0 {
		return err
	}
	return errs.Conflictf("%s is a host mount inside the volume: unmount it first", inside[0].Mountpoint)
}

// removeDir removes a volume's directory, with its record and any local data.
func (s *Store) removeDir(r record) error {
	s.readers.stop(r.Name)
	if err := os.RemoveAll(r.Path); err != nil { // first, since only the record knows this path
		return err
	}
	gone := filepath.Join(s.root, fmt.Sprintf("%s%x", removingPrefix, ident.RandomBytes(8)))
	err := os.Rename(s.dir(r.Name), gone)
	if errors.Is(err, fs.ErrNotExist) && r.Driver != "" {
		return nil // only its plugin knew it
	}
	if err != nil {
		return err
	}
	if err := os.RemoveAll(gone); err != nil {
		s.log.Warn("data of a removed volume stays until the next start", "volume", r.Name, "err", err)
	}
	return nil
}
