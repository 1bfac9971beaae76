package plugin

import (
	"context"
	"encoding/hex"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/jsonstream"
	api "github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Source is a plugin in a registry, with the privileges that a client grants it.
type Source struct {
	Remote     string
	Auth       *registry.AuthConfig
	Privileges api.Privileges
}

// resolve returns a valid plugin in a registry, and the full form of its name.
func (s *Store) resolve(ctx context.Context, remote string, auth *registry.AuthConfig) (*image.RemotePlugin, string, error) {
	named, err := parseRemote(remote)
	if err != nil {
		return nil, "", err
	}
	found, err := s.cfg.Files.Resolve(ctx, named, auth)
	if err != nil {
		return nil, "", err
	}
	return found, named.String(), validate(&found.Config)
}

// Privileges returns the privileges that a plugin in a registry needs.
func (s *Store) Privileges(ctx context.Context, remote string, auth *registry.AuthConfig) (api.Privileges, error) {
	found, _, err := s.resolve(ctx, remote, auth)
	if err != nil {
		return nil, err
	}
	return privilegesOf(&found.Config), nil
}

// Resolve returns what a registry has under a name, if its privileges are granted.
func (s *Store) Resolve(ctx context.Context, from Source) (skepapi.PluginSource, error) {
	found, remote, err := s.resolve(ctx, from.Remote, from.Auth)
	if err != nil {
		return skepapi.PluginSource{}, err
	}
	return skepapi.PluginSource{Remote: remote, Digest: found.Digest, Config: found.Config}, checkGranted(&found.Config, from.Privileges)
}

// pull downloads a plugin whose privileges are granted, and returns rec with that version.
func (s *Store) pull(ctx context.Context, rec record, from Source, progress image.Progress) (record, error) {
	found, remote, err := s.resolve(ctx, from.Remote, from.Auth)
	if err != nil {
		return rec, err
	}
	if err := checkGranted(&found.Config, from.Privileges); err != nil {
		return rec, err
	}
	rec.Remote = remote
	return s.download(ctx, rec, found, progress)
}

// download returns rec with the files and the configuration of another version.
func (s *Store) download(ctx context.Context, rec record, found *image.RemotePlugin, progress image.Progress) (_ record, err error) {
	if err := s.makeDir(); err != nil {
		return rec, err
	}
	if rec.Files, err = s.cfg.Files.Pull(ctx, found, progress); err != nil {
		return rec, err
	}
	var warnings []string
	rec.Digest, rec.Config = found.Digest, found.Config
	rec.Settings, warnings = rec.Settings.For(&rec.Config)
	for _, w := range warnings {
		progress(jsonstream.Message{Status: "WARNING: " + w})
	}
	return rec, nil
}

// makeDir creates the Store's directory. It must be called before a plugin's files are stored, because Open looks for
// leftover files only if the directory exists.
func (s *Store) makeDir() error {
	return errors.Join(os.MkdirAll(s.cfg.Dir, 0o700), atomicfile.SyncDir(filepath.Dir(s.cfg.Dir)))
}

// Install installs a plugin from a registry, and does not enable it. name is a result of LocalName.
func (s *Store) Install(ctx context.Context, name string, from Source, progress image.Progress) error {
	return s.create(ctx, name, events.ActionPull, func(rec record) (record, error) { return s.pull(ctx, rec, from, progress) })
}

// Create creates a disabled plugin from a tar with config.json and the directory rootfs.
func (s *Store) Create(ctx context.Context, name string, archive io.Reader) error {
	name, err := Name(name)
	if err != nil {
		return err
	}
	return s.create(ctx, name, events.ActionCreate, func(rec record) (record, error) {
		named, _ := parseRemote(name) // Name has parsed it
		rec.Remote = named.String()
		if err := s.makeDir(); err != nil {
			return rec, err
		}
		var config *api.Config
		rec.Files, err = s.cfg.Files.Create(ctx, func(rootfs io.Writer) (_ *api.Config, err error) {
			config, err = splitArchive(archive, rootfs)
			return config, err
		})
		if err == nil {
			rec.Config = *config
		}
		return rec, err
	})
}

// create adds a plugin. fill stores the plugin's files and completes its new record.
func (s *Store) create(ctx context.Context, name string, action events.Action, fill func(record) (record, error)) error {
	unlock, err := s.busy.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	rec, err := s.newRecord(name)
	if err == nil {
		rec, err = fill(rec)
	}
	if err != nil {
		return err
	}
	p, err := s.add(ctx, rec)
	if err == nil {
		s.event(action, p)
	}
	return err
}

// newRecord returns the record of a new plugin, if its name is free. The caller has locked the name.
func (s *Store) newRecord(name string) (record, error) {
	switch short := pluginclient.ShortName(name); {
	case s.named(name) != nil:
		return record{}, errs.Conflictf("plugin %s already exists", name)
	case !spec.IsLogPlugin(short): // a built-in log driver; that covers the volume driver local too
		return record{}, errs.Conflictf("%s is the name of a built-in driver", short)
	case len(s.all()) >= cluster.MaxPlugins:
		return record{}, errs.Conflictf("a host can have %d plugins", cluster.MaxPlugins)
	}
	return record{ID: hex.EncodeToString(ident.RandomBytes(idBytes)), Name: name}, nil
}

// add stores a new plugin and does not start it. After an error it releases the plugin's files.
func (s *Store) add(ctx context.Context, rec record) (*instance, error) {
	p := newInstance(s, rec)
	err := errors.Join(os.Mkdir(p.dir(), 0o700), atomicfile.SyncDir(s.cfg.Dir))
	if err == nil {
		err = p.save(rec)
	}
	if err != nil {
		return nil, errors.Join(err, p.removeDirs(), s.cfg.Files.Release(context.WithoutCancel(ctx), rec.Files.ID))
	}
	s.mu.Lock()
	s.plugins[p.name] = p
	s.mu.Unlock()
	p.setStatus(status{})
	return p, nil
}

// Upgrade replaces a disabled plugin by another version. It keeps the settings and the propagated mount.
func (s *Store) Upgrade(ctx context.Context, ref string, from Source, progress image.Progress) error {
	return s.change(ctx, ref, func(p *instance) error {
		if p.record().Enabled {
			return errs.Conflictf("plugin must be disabled before upgrading")
		}
		rec, err := s.pull(ctx, p.record(), from, progress)
		if err == nil {
			err = p.replace(context.WithoutCancel(ctx), rec)
		}
		if err == nil {
			s.event(events.ActionPull, p)
		}
		return err
	})
}

// replace saves the record of a plugin that does not run. If that has new files, it releases the old ones, or the new
// ones after an error.
func (p *instance) replace(ctx context.Context, rec record) error {
	s, oldFiles := p.store, p.record().Files.ID
	upgraded := rec.Files.ID != oldFiles
	err := p.save(rec)
	if !upgraded {
		return err
	}
	if err != nil {
		return errors.Join(err, s.cfg.Files.Release(ctx, rec.Files.ID))
	}
	p.setStatus(status{})
	if err := errors.Join(s.containers.remove(ctx, p.container()), s.cfg.Files.Release(ctx, oldFiles)); err != nil {
		s.cfg.Log.Warn("the previous version of a plugin stays on the disk for now", "plugin", p.name, "err", err)
	}
	return nil
}

// Push sends a plugin to the registry in its name, without its settings.
func (s *Store) Push(ctx context.Context, ref string, auth *registry.AuthConfig, progress image.Progress) error {
	p, err := s.find(ref)
	if err != nil {
		return err
	}
	named, err := parseRemote(p.name)
	if err == nil {
		err = s.cfg.Files.Push(ctx, named, p.record().Files, auth, progress)
	}
	if err == nil {
		s.event(events.ActionPush, p)
	}
	return err
}
