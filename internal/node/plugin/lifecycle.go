package plugin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/errs"
)

// Set changes the settings of a disabled plugin by assignments of the form NAME[.FIELD]=VALUE.
func (s *Store) Set(ctx context.Context, ref string, assignments []string) error {
	return s.change(ctx, ref, func(p *instance) (err error) {
		rec := p.record()
		if rec.Enabled {
			return errs.Conflictf("cannot set on an active plugin, disable plugin before setting")
		}
		if rec.Settings, err = rec.Settings.With(&rec.Config, assignments); err != nil {
			return err
		}
		return p.save(rec)
	})
}

// Enable starts a plugin, and returns when it listens on its socket. If it does not within the timeout, it stays
// disabled. A timeout of zero is 30 seconds.
func (s *Store) Enable(ctx context.Context, ref string, timeout time.Duration) error {
	return s.change(ctx, ref, func(p *instance) (err error) {
		rec := p.record()
		if rec.Enabled {
			return errs.Conflictf("plugin %s is already enabled", p.name)
		}
		select {
		case err = <-p.start(cmp.Or(timeout, startTimeout)):
		case <-ctx.Done():
			err = ctx.Err()
		}
		if err != nil {
			err = fmt.Errorf("plugin %s: %s", p.name, withDetails(err))
		} else {
			rec.Enabled = true
			err = p.save(rec)
		}
		if err != nil {
			return errors.Join(err, p.stop(context.WithoutCancel(ctx)))
		}
		s.event(events.ActionEnable, p)
		return nil
	})
}

// Disable stops a plugin. Without force it refuses one that containers use.
func (s *Store) Disable(ctx context.Context, ref string, force bool) error {
	return s.change(ctx, ref, func(p *instance) error {
		rec := p.record()
		if !rec.Enabled {
			return errs.Conflictf("plugin %s is already disabled", p.name)
		}
		if users, _ := s.cfg.Users(p.name); len(users) > 0 && !force {
			return inUseError{p.name, users}
		}
		rec.Enabled = false
		if err := p.save(rec); err != nil {
			return err
		}
		defer s.event(events.ActionDisable, p)
		return p.stop(context.WithoutCancel(ctx))
	})
}

// Remove removes a plugin with the files in its propagated mount. Without force it refuses one that is enabled, or that
// has volumes or containers.
func (s *Store) Remove(ctx context.Context, ref string, force bool) error {
	return s.change(ctx, ref, func(p *instance) error {
		if err := p.checkUnused(); err != nil && !force {
			return err
		}
		if p.record().Enabled && !force {
			return errs.Conflictf("plugin %s is enabled", p.name)
		}
		return p.remove(context.WithoutCancel(ctx))
	})
}

// checkUnused returns an inUseError if anything needs the plugin now, or a volume will need it later.
func (p *instance) checkUnused() error {
	if currentUsers, futureUsers := p.store.cfg.Users(p.name); len(currentUsers)+len(futureUsers) > 0 {
		return inUseError{p.name, slices.Concat(currentUsers, futureUsers)}
	}
	return nil
}

// remove stops and removes a plugin. The caller has locked its name.
func (p *instance) remove(ctx context.Context) error {
	s := p.store
	if err := p.stop(ctx); err != nil {
		return err
	}
	if err := errors.Join(atomicfile.Remove(filepath.Join(p.dir(), recordFile)), atomicfile.SyncDir(p.dir())); err != nil {
		return err
	}
	s.mu.Lock()
	delete(s.plugins, p.name)
	s.mu.Unlock()
	s.cfg.Registry.Delete(p.name)
	s.cfg.Changed()
	s.event(events.ActionRemove, p)
	err := errors.Join(s.containers.remove(ctx, p.container()), p.removeDirs(), s.cfg.Files.Release(ctx, p.record().Files.ID))
	if err != nil {
		return fmt.Errorf("plugin %s is removed, but some of its files stay until the daemon's next start: %w", p.name, err)
	}
	return nil
}

// inUseError is the error of a change that would break the volumes or containers of a plugin.
type inUseError struct {
	plugin string
	users  []string
}

func (e inUseError) Error() string {
	const shown = 5
	users := strings.Join(e.users[:min(len(e.users), shown)], ", ")
	if len(e.users) > shown {
		users += fmt.Sprintf(" and %d more", len(e.users)-shown)
	}
	return fmt.Sprintf("plugin %s is in use by %s", e.plugin, users)
}

// Conflict gives the error the kind errdefs.ErrConflict.
func (inUseError) Conflict() {}
