package volume

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
)

// The code below handles the volumes of plugins. A plugin may hang, answer wrongly or be gone, so only
// requests for its own volumes wait for it.

func (s *Store) driver(ctx context.Context, name string) (driver, error) {
	p, err := s.plugins.Get(ctx, name, pluginclient.Volume)
	if err != nil {
		return driver{}, fmt.Errorf("error looking up volume plugin %s: %w", name, err)
	}
	return driver{p}, nil
}

// chooseDriver sets the driver of a new volume. If name is empty, that is a plugin that has the volume already, or else
// the local driver. If name is a plugin, it also creates the volume there, unless it exists: hosts may share a plugin's
// volumes.
func (s *Store) chooseDriver(ctx context.Context, r *record, name string) error {
	if name == hostinfo.VolumeLocal || name == "" && !s.probe(ctx, r) {
		if err := checkName(r.Name); err != nil {
			return err
		}
		return checkOptions(r.Options)
	}
	if name == "" { // probe has found the volume, and set the driver
		return nil
	}
	if err := checkPluginVolumeName(r.Name); err != nil {
		return err
	}
	d, err := s.driver(ctx, name)
	if err != nil {
		return err
	}
	described, err := d.get(ctx, r.Name)
	if err == nil && described == nil {
		described, err = &pluginVolume{}, d.create(ctx, r.Name, r.Options)
	}
	if err != nil {
		return err
	}
	r.Driver, r.Scope, r.described = d.Name, d.scope(ctx), *described
	return nil
}

// probe looks for a volume without a record on this host in all plugins that answer. The first plugin by name
// that has the volume becomes its driver.
func (s *Store) probe(ctx context.Context, r *record) (found bool) {
	if checkPluginVolumeName(r.Name) != nil {
		return false
	}
	all := s.plugins.Of(ctx, pluginclient.Volume)
	answers := make([]*pluginVolume, len(all))
	var calls sync.WaitGroup
	for i, p := range all {
		calls.Go(func() { answers[i], _ = driver{p}.get(ctx, r.Name) })
	}
	calls.Wait()
	i := slices.IndexFunc(answers, func(k *pluginVolume) bool { return k != nil })
	if i < 0 {
		return false
	}
	r.Driver, r.Scope, r.described = all[i].Name, driver{all[i]}.scope(ctx), *answers[i]
	return true
}

// describe updates the mount point and the status of a plugin's volume, and reports whether the plugin still
// has it.
func (s *Store) describe(ctx context.Context, r *record) (exists bool, err error) {
	if r.Driver == "" {
		return true, nil
	}
	d, err := s.driver(ctx, r.Driver)
	var described *pluginVolume
	if err == nil {
		described, err = d.get(ctx, r.Name)
	}
	if err != nil {
		return false, fmt.Errorf("error while checking if volume %q exists in driver %q: %w", r.Name, r.Driver, err)
	}
	if described != nil {
		r.described = *described
	}
	return described != nil, nil
}

// inPlugin reports whether the plugin of a volume still has it. It returns an error if the plugin cannot tell.
func (s *Store) inPlugin(ctx context.Context, r record) (bool, error) {
	d, err := s.driver(ctx, r.Driver)
	if err != nil {
		return false, err
	}
	return d.has(ctx, r.Name)
}

// listed contains the volumes of one plugin, or the error if it does not answer.
type listed struct {
	volumes map[string]pluginVolume
	scope   string
	err     error
}

// listPlugins lists the volumes of all plugins concurrently. The result is by the name of the plugin.
func (s *Store) listPlugins(ctx context.Context) map[string]listed {
	var mu sync.Mutex
	var calls sync.WaitGroup
	all := map[string]listed{}
	for _, p := range s.plugins.All(ctx) {
		if err := p.Err(); err != nil {
			mu.Lock()
			all[p.Name] = listed{err: err}
			mu.Unlock()
			continue
		}
		if !slices.Contains(p.Kinds(), pluginclient.Volume) {
			continue
		}
		calls.Go(func() {
			d := driver{p}
			volumes, err := d.list(ctx)
			l := listed{volumes: volumes, err: err}
			if len(volumes) > 0 {
				l.scope = d.scope(ctx)
			}
			mu.Lock()
			defer mu.Unlock()
			all[p.Name] = l
		})
	}
	calls.Wait()
	return all
}

// merge combines the recorded volumes with those that the plugins list. If a plugin does not answer, its
// recorded volumes stay in the list, and a warning names it. Plugins that are not installed are added to
// listings.
func merge(recorded []record, listings map[string]listed) (all []record, warnings []string) {
	known := map[string]bool{}
	for _, r := range recorded {
		known[r.Name] = true
		if r.Driver != "" {
			for name := range listings { // a managed plugin may have replaced one on the host, or the reverse
				if pluginclient.SameName(name, r.Driver) {
					r.Driver = name
				}
			}
			listing, hasListing := listings[r.Driver]
			if !hasListing {
				listing.err = errs.NotFoundf("plugin %q not found", r.Driver)
				listings[r.Driver] = listing
			}
			described, exists := listing.volumes[r.Name]
			if listing.err == nil && !exists {
				continue // the plugin or another host has removed it
			}
			r.described = described
		}
		all = append(all, r)
	}
	for _, name := range slices.Sorted(maps.Keys(listings)) {
		listing := listings[name]
		if listing.err != nil {
			warnings = append(warnings, fmt.Sprintf("list %s: %s", name, listing.err))
		}
		for _, v := range slices.Sorted(maps.Keys(listing.volumes)) {
			if !known[v] {
				known[v] = true
				all = append(all, record{Name: v, Driver: name, Scope: listing.scope, described: listing.volumes[v]})
			}
		}
	}
	return all, warnings
}

// removePluginVolume unmounts a plugin's volume and removes it, if the plugin still has it.
func (s *Store) removePluginVolume(ctx context.Context, r record) error {
	d, err := s.driver(ctx, r.Driver)
	if err != nil {
		return err
	}
	if exists, err := d.has(ctx, r.Name); err != nil || !exists {
		return err
	}
	s.unmountUnused(ctx, r)
	return d.remove(ctx, r.Name)
}

// mountPluginVolume makes a plugin mount a volume for a holder, once. Each Mount is followed by one Unmount,
// if necessary by a later daemon.
func (s *Store) mountPluginVolume(ctx context.Context, r record, holder string) (path string, err error) {
	path, isMounted := r.Mounted[holder]
	if isMounted && path != "" && s.using.has(r.Name, holder) {
		return path, nil
	}
	d, err := s.driver(ctx, r.Driver)
	if err != nil {
		return "", err
	}
	if isMounted { // left by a daemon that crashed
		s.pins.remove(r.Name, holder)
		_ = d.unmount(ctx, r.Name, holder)
	}
	r.Mounted = maps.Clone(r.Mounted)
	if r.Mounted == nil {
		r.Mounted = map[string]string{}
	}
	r.Mounted[holder] = "" // recorded first, so that a later daemon unmounts it
	if err := s.save(r); err != nil {
		return "", err
	}
	if path, err = d.mount(ctx, r.Name, holder); err == nil && d.Managed != nil {
		path, err = s.pins.add(ctx, d, r.Name, holder, path)
	}
	switch {
	case err == nil:
		r.Mounted[holder] = path
	case answered(err): // refused; without an answer the entry stays, since the volume may be mounted
		delete(r.Mounted, holder)
	}
	return path, errors.Join(err, s.save(r))
}

// releasePluginVolume is Unmount for a plugin's volume. It takes the volume's lock in a goroutine, because a hanging
// call to the plugin may hold that lock. When ctx ends it returns nil, and the goroutine goes on.
func (s *Store) releasePluginVolume(ctx context.Context, name, holder string) error {
	s.using.remove(name, holder)
	s.pins.remove(name, holder)
	done := make(chan error, 1)
	go func() {
		ctx := context.WithoutCancel(ctx)
		unlock, err := s.busy.Lock(ctx, name)
		if err == nil {
			if r, err := s.read(name); err == nil { // otherwise it was removed meanwhile
				s.unmountUnused(ctx, r)
			}
			unlock()
		}
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return nil
	}
}

// OfPlugin returns the names of a plugin's volumes, and those of them that are mounted for a container.
func (s *Store) OfPlugin(plugin string) (all, mounted []string) {
	records, _, _ := s.all() // an unreadable record names no plugin
	for _, r := range records {
		if r.Driver == "" || !pluginclient.SameName(r.Driver, plugin) {
			continue
		}
		if all = append(all, r.Name); len(s.using.of(r.Name)) > 0 {
			mounted = append(mounted, r.Name)
		}
	}
	return all, mounted
}

// unmountUnused makes the plugin unmount a volume for all former holders. If the plugin does not answer, the
// next call tries again.
func (s *Store) unmountUnused(ctx context.Context, r record) {
	left := maps.Clone(r.Mounted)
	for _, holder := range slices.Sorted(maps.Keys(r.Mounted)) {
		if s.using.has(r.Name, holder) {
			continue
		}
		s.pins.remove(r.Name, holder)
		d, err := s.driver(ctx, r.Driver)
		if err == nil {
			err = d.unmount(ctx, r.Name, holder)
		}
		if err != nil {
			s.log.Warn("cannot unmount volume", "volume", r.Name, "driver", r.Driver, "err", err)
		}
		if answered(err) {
			delete(left, holder)
		}
	}
	if len(left) == len(r.Mounted) {
		return
	}
	r.Mounted = left
	if err := s.save(r); err != nil {
		s.log.Warn("cannot write the record of a volume", "volume", r.Name, "err", err)
	}
}
