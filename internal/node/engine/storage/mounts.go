package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/hostinfo"
)

// CreateMounts decides a container's mounts from --volumes-from, -v, --mount, --tmpfs and
// the image's volumes, in Docker's order of precedence, and creates missing volumes.
func (s *Store) CreateMounts(ctx context.Context, rec *record.Record, origin confine.Origin) error {
	byDestination, err := s.volumesFrom(rec.HostConfig.VolumesFrom)
	if err != nil {
		return err
	}
	shared := maps.Clone(byDestination)
	requests, err := spec.Mounts(rec.HostConfig)
	if err != nil {
		return err
	}
	seen := map[string]bool{}
	for _, m := range requests {
		dst := m.Destination
		if seen[dst] {
			return errs.Invalidf("Duplicate mount point: %s", dst)
		}
		seen[dst] = true
		byDestination[dst] = m
		delete(shared, dst)
	}
	for dst := range rec.Config.Volumes {
		dst = path.Clean(dst)
		if !path.IsAbs(dst) {
			return errs.Invalidf("invalid volume specification: '%s': mount path must be absolute", dst)
		}
		if _, taken := byDestination[dst]; !taken {
			m := spec.VolumeMount("", dst, false, mount.Mount{Type: mount.TypeVolume, Target: dst})
			m.Driver = rec.HostConfig.VolumeDriver
			byDestination[dst] = m
		}
	}
	targets := slices.Sorted(maps.Keys(byDestination))
	for _, dst := range targets {
		m := byDestination[dst]
		_, inherited := shared[dst]
		err := s.createMount(ctx, *rec, &m, origin, inherited, targets)
		rec.Mounts = append(rec.Mounts, m) // after an error too, so that Delete finds it
		if err != nil {
			return err
		}
	}
	return nil
}

// volumesFrom returns the mounts of other containers by destination, as --volumes-from asks.
func (s *Store) volumesFrom(others []string) (map[string]record.Mount, error) {
	byDestination := map[string]record.Mount{}
	for _, from := range others {
		ref, mode, _ := strings.Cut(from, ":")
		if !slices.Contains([]string{"", "ro", "rw", "z", "Z"}, mode) {
			return nil, errs.Invalidf("invalid mode: %s", mode)
		}
		other, err := s.Records.FindReferenced(ref)
		if err != nil {
			return nil, err
		}
		for _, m := range other.View().Mounts {
			if m.Type == mount.TypeTmpfs {
				continue
			}
			opts := mount.VolumeOptions{}
			if m.Spec.VolumeOptions != nil {
				opts = *m.Spec.VolumeOptions
			}
			opts.NoCopy = true // the volume is the other container's: this image must not fill it
			m.Spec.Source, m.Spec.VolumeOptions, m.Files, m.Shown = m.Name, &opts, "", nil
			if m.Type != mount.TypeVolume {
				m.Spec.Source, m.Spec.VolumeOptions = m.Source, nil
			}
			if mode == "ro" {
				m.RW, m.Spec.ReadOnly = false, true
			}
			byDestination[m.Destination] = m
		}
	}
	return byDestination, nil
}

// createMount creates what a mount refers to: a volume, filled from the image; a snapshot of a mounted image; or the
// source of a bind. shared is set for a mount that --volumes-from took from another container.
func (s *Store) createMount(ctx context.Context, rec record.Record, m *record.Mount, origin confine.Origin, shared bool, targets []string) error {
	switch m.Type {
	case mount.TypeBind:
		if err := s.setPropagation(m); err != nil {
			return err
		}
		return createSource(*m)
	case mount.TypeImage:
		return s.keepImage(ctx, rec, m, origin, targets)
	case mount.TypeVolume:
		return s.createVolume(ctx, rec, m, origin, shared)
	}
	return nil
}

// createVolume creates a mount's volume if it does not exist, and fills it if it is empty. shared is set for a mount that
// --volumes-from took from another container, whose volume may have another owner.
func (s *Store) createVolume(ctx context.Context, rec record.Record, m *record.Mount, origin confine.Origin, shared bool) error {
	if s.Volumes == nil {
		return errs.Unavailablef("volume %s: this engine has no volumes", m.Name)
	}
	req := volume.CreateRequest{Name: m.Name, Driver: m.Driver}
	var seeds map[string]string
	if o := m.Spec.VolumeOptions; o != nil {
		req.Labels, seeds = splitSeeds(o.Labels)
		if o.DriverConfig != nil {
			req.Driver, req.DriverOpts = cmp.Or(o.DriverConfig.Name, req.Driver), o.DriverConfig.Options
		}
	}
	origins := origin.OfMount(m.Destination)
	if len(origins) > 0 {
		req.Labels = origins[0].VolumeLabels(m.Name, req.Labels)
	}
	req.Labels = origin.Sealing.VolumeLabels(req.Labels)
	if m.Anonymous {
		req.Labels = maps.Clone(req.Labels)
		if req.Labels == nil {
			req.Labels = map[string]string{}
		}
		req.Labels[confine.AnonymousVolume] = ""
	}
	v, err := s.Volumes.Hold(ctx, req, rec.ID)
	if err != nil {
		return err
	}
	m.Name, m.Driver, m.Source = v.Name, v.Driver, v.Mountpoint
	if err := origin.Sealing.CheckVolume(&v); err != nil {
		return err
	}
	for _, o := range origins { // the volume is held, so it stays the one that is checked
		if err := o.CheckVolume(&v, shared || m.Anonymous); err != nil {
			return err
		}
	}
	m.Lent = m.Lent || origin.MayBeLent(&v, rec.Config.Labels)
	if m.Mode == "" {
		m.Mode = "z" // as Docker shows it
	}
	// Like the bind that it replaces, a project's folder is not filled from the container's image.
	if (len(seeds) > 0 || req.Labels[cluster.LabelFolder] != "") && !shared && !origin.Borrows(&v) {
		return s.prepareFolder(ctx, rec, m, seeds, origin)
	}
	// Besides nocopy, a read-only mount of another stack's volume is not filled: that would let an image write to a
	// volume that its client may only read.
	if o := m.Spec.VolumeOptions; o != nil && o.NoCopy || !m.RW && origin.Borrows(&v) {
		return nil
	}
	return s.fillVolume(ctx, rec, m)
}

// keepImage keeps the layers of an image that a container mounts: they exist as long as the
// container does, even if the image is removed.
func (s *Store) keepImage(ctx context.Context, rec record.Record, m *record.Mount, origin confine.Origin, targets []string) error {
	img, err := s.FindImage(ctx, m.Spec.Source)
	if errdefs.IsNotFound(err) { // the docker command would pull the container's own image
		return errs.Invalidf("mount %s: %s", m.Destination, err)
	}
	if err != nil {
		return err
	}
	if err := origin.Sealing.CheckFiles(img.Config.Config.Labels); err != nil {
		return err
	}
	for _, o := range origin.OfMount(m.Destination) {
		if err := o.CheckFiles(img.Config.Config.Labels); err != nil {
			return err
		}
	}
	m.Name, m.Source, m.Spec.Source = cmp.Or(m.Name, m.Spec.Source), img.ID, img.ID
	if copied, ok := spec.CopyMount(rec, *m); ok {
		*m = copied
		return s.keepCopy(ctx, rec, m, img, origin)
	} else if isShipped(*m) {
		return s.keepShipped(ctx, rec, m, img, targets)
	}
	return s.Layers.View(ctx, s.DataRoot, imageKey(rec.ID, len(rec.Mounts)), img.ChainID)
}

// fillVolume copies what the image has at a mount's target into an empty volume, or into its
// subpath. Containers that are created at the same time wait for the first one's copy.
func (s *Store) fillVolume(ctx context.Context, rec record.Record, m *record.Mount) error {
	unlock, err := s.filling.Lock(ctx, m.Name)
	if err != nil {
		return err
	}
	defer unlock()
	layer, err := s.Layer(ctx, rec)
	if err != nil {
		return err
	}
	if m.Driver != hostinfo.VolumeLocal { // a plugin's mount may be slow, so it is skipped if there is nothing to copy
		if has, err := rootfs.HasFiles(s.viewPoint(), layer, m.Destination); err != nil || !has {
			return err
		}
	}
	source, err := s.Volumes.Mount(ctx, m.Name, rec.ID)
	if err != nil {
		return err
	}
	m.Source = source // a plugin knows it only after mounting
	to := rootfs.Bind{Source: source, Subpath: spec.Subpath(*m), Downward: m.Lent}
	err = rootfs.Fill(s.viewPoint(), to, layer, m.Destination)
	if to.Subpath != "" && errdefs.IsNotFound(err) {
		return nil // the container's start reports it
	}
	return err
}

// Mount mounts a container's volumes for its start and returns its mounts for the OCI spec. It
// notes in the record where the volumes are mounted.
func (s *Store) Mount(ctx context.Context, rec *record.Record) ([]specs.Mount, error) {
	rec.Mounts = slices.Clone(rec.Mounts)
	var list []specs.Mount
	sources := make([]string, len(rec.Mounts))
	for i, m := range rec.Mounts {
		if m.Type == mount.TypeTmpfs {
			list = append(list, spec.Tmpfs(m))
			continue
		}
		var err error
		if m.Source, err = s.source(ctx, rec, i); err != nil {
			return nil, err
		}
		sources[i] = m.Source
		if err := s.relabel(*rec, m); err != nil {
			return nil, err
		}
		if m.Sealed() {
			if m.Source, err = rootfs.PinReadOnly(rec.RunDir, m.Source, i); err != nil {
				return nil, err
			}
		}
		b, err := s.Spec.Bind(m)
		if err != nil {
			return nil, err
		}
		// Volumes, images and the daemon's own files are idmapped. Other paths of the host are not.
		if s.Spec.HasUserNamespace(rec.HostConfig) && (m.Type != mount.TypeBind || s.ownsPath(m.Source)) {
			b.Options = append(b.Options, spec.Mapped)
		} else if s.isPayload(*rec, m) && isExecutable(m.Source) { // /run has noexec, which a user namespace cannot clear
			b.Options = append(b.Options, "exec", "nosuid", "nodev")
		}
		list = append(list, b)
	}
	return list, makeMountPoints(rec.Mounts, sources)
}

func isExecutable(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0
}

// source returns the host's path of what mount n of a container is bound to.
func (s *Store) source(ctx context.Context, rec *record.Record, n int) (string, error) {
	m := rec.Mounts[n]
	switch m.Type {
	case mount.TypeVolume:
		source, err := s.Volumes.Mount(ctx, m.Name, rec.ID)
		if err != nil {
			return "", err
		}
		if rec.Mounts[n].Source = source; m.Files != "" {
			if err := s.startCopy(ctx, rec, n); err != nil {
				return "", err
			}
		}
		if subpath := spec.Subpath(rec.Mounts[n]); subpath != "" {
			return rootfs.PinSubpath(rec.RunDir, rootfs.Bind{Source: source, Subpath: subpath, Downward: m.Lent}, n)
		}
		return source, nil
	case mount.TypeImage:
		layers, err := s.Layers.Client.SnapshotService(rec.Snapshot).Mounts(ctx, imageKey(rec.ID, n))
		if err != nil {
			return "", fmt.Errorf("image %s: %w", m.Name, err)
		}
		if s.Spec.HasUserNamespace(rec.HostConfig) && rootfs.Overlaid(layers) {
			return "", errs.NotImplementedf("mount %s: an image of several layers cannot be mounted while user namespaces are enabled; see --userns=host", m.Destination)
		}
		return rootfs.PinImage(rec.RunDir, layers, spec.Subpath(m), n)
	case mount.TypeBind:
		return m.Source, errors.Join(createSource(m), checkPropagation(m))
	}
	return m.Source, nil
}

// createSource creates the directory that -v binds if it does not exist.
func createSource(m record.Mount) error {
	if o := m.Spec.BindOptions; o == nil || !o.CreateMountpoint {
		return nil
	}
	if _, err := os.Stat(m.Source); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return os.MkdirAll(m.Source, 0o755)
}

// PluginGrace is how long the end or the removal of a container waits for a plugin that may hang. The plugin's call
// goes on afterwards.
const PluginGrace = 2 * time.Second

// UnmountBriefly is Unmount that waits for plugins no longer than PluginGrace.
func (s *Store) UnmountBriefly(ctx context.Context, rec record.Record) error {
	ctx, cancel := context.WithTimeout(ctx, PluginGrace)
	defer cancel()
	return s.Unmount(ctx, rec)
}

// Unmount unmounts a container's volumes, unless other containers use them. It waits for plugins until ctx ends.
func (s *Store) Unmount(ctx context.Context, rec record.Record) error {
	var errs []error
	for _, m := range rec.Mounts {
		if m.Type == mount.TypeVolume && s.Volumes != nil {
			errs = append(errs, s.Volumes.Unmount(ctx, m.Name, rec.ID))
		}
	}
	return errors.Join(errs...)
}
