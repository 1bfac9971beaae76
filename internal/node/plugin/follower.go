package plugin

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/jsonstream"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// Delays between attempts to apply a revision.
const (
	inUseDelay    = 2 * time.Second
	firstRetry    = 5 * time.Second // it doubles
	maxRetryDelay = 5 * time.Minute
)

// Follower applies the swarm's plugins to a Store. It applies each revision once, so a change on this host lasts until
// the next one. Its exported fields are set before use.
type Follower struct {
	Store *Store
	// InSwarm reports whether the host is still a node of a swarm.
	InSwarm func() bool

	mu   sync.Mutex
	jobs map[string]*job // by name
}

// job applies one revision of a plugin.
type job struct {
	cluster.WantedPlugin
	cancel context.CancelFunc
	// The Follower's mu guards the fields below.
	done bool
	err  error // of the last attempt
}

// Want replaces the swarm's plugins. It does not block.
func (f *Follower) Want(all []cluster.WantedPlugin) {
	f.mu.Lock()
	defer f.mu.Unlock()
	old := f.jobs
	f.jobs = map[string]*job{}
	for _, w := range all {
		if j := old[w.Name]; j != nil && j.Revision == w.Revision {
			f.jobs[w.Name] = j
			delete(old, w.Name)
			continue
		}
		ctx, cancel := context.WithCancel(f.Store.ctx)
		j := &job{WantedPlugin: w, cancel: cancel}
		f.jobs[w.Name] = j
		f.Store.background(func() { f.run(ctx, j) })
	}
	for _, j := range old {
		j.cancel()
	}
}

// run applies a job, with retries, until it succeeds, ctx ends or the host leaves the swarm.
func (f *Follower) run(ctx context.Context, j *job) {
	for retry := firstRetry; ; {
		err := f.apply(ctx, j.WantedPlugin)
		if ctx.Err() != nil {
			return
		}
		f.mu.Lock()
		j.done, j.err = err == nil, err
		f.mu.Unlock()
		if f.Store.cfg.Changed(); err == nil {
			return
		}
		delay := inUseDelay
		if !isInUse(err) {
			f.Store.cfg.Log.Warn("cannot apply a plugin of the swarm, retrying", "plugin", j.Name, "err", err)
			delay, retry = retry, min(2*retry, maxRetryDelay)
		}
		if poll.Sleep(ctx, delay) != nil {
			return
		}
		if !f.InSwarm() {
			f.Want(nil)
			return
		}
	}
}

func isInUse(err error) bool {
	_, is := errors.AsType[inUseError](err)
	return is
}

// apply installs, changes or removes a plugin. It takes over one that was installed on this host under the same name.
func (f *Follower) apply(ctx context.Context, w cluster.WantedPlugin) error {
	s := f.Store
	unlock, err := s.busy.Lock(ctx, w.Name)
	if err != nil {
		return err
	}
	defer unlock()
	switch p := s.named(w.Name); {
	// Nothing is to do if the plugin to remove is absent or not from the swarm, or if the revision is applied already.
	case w.Removed && (p == nil || p.record().Revision == ""), p != nil && p.record().Revision == w.Revision:
		return nil
	case w.Removed:
		if err := p.checkUnused(); err != nil && !w.Force {
			return err
		}
		return p.remove(context.WithoutCancel(ctx))
	case p == nil:
		return f.install(ctx, w)
	default:
		return f.update(ctx, p, w)
	}
}

func (f *Follower) install(ctx context.Context, w cluster.WantedPlugin) error {
	s := f.Store
	rec, err := s.newRecord(w.Name)
	if err != nil {
		return err
	}
	if rec, err = f.revise(ctx, rec, w); err != nil {
		return err
	}
	p, err := s.add(ctx, rec)
	if err != nil {
		return err
	}
	if s.event(events.ActionPull, p); rec.Enabled {
		p.start(startTimeout)
		s.event(events.ActionEnable, p)
	}
	return nil
}

// update applies a revision to an installed plugin. It restarts the plugin only if its version or settings change.
func (f *Follower) update(ctx context.Context, p *instance, w cluster.WantedPlugin) error {
	s, old := f.Store, p.record()
	needStop := old.Enabled && (w.Disabled || w.Digest != old.Digest || !maps.Equal(old.Settings, merge(old.Settings, w.Settings)))
	checkIdle := func() error {
		if users, _ := s.cfg.Users(p.name); needStop && len(users) > 0 && !w.Force {
			return inUseError{p.name, users}
		}
		return nil
	}
	if err := checkIdle(); err != nil {
		return err
	}
	rec, err := f.revise(ctx, old, w)
	if err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx)
	if err = checkIdle(); err == nil && needStop { // again, since a container may have started during the download
		if err = p.stop(ctx); err == nil {
			s.event(events.ActionDisable, p)
		}
	}
	if err == nil {
		err = p.replace(ctx, rec)
	} else if rec.Files.ID != old.Files.ID {
		_ = s.cfg.Files.Release(ctx, rec.Files.ID) // after an error, the next daemon sweeps them
	}
	if p.record().Enabled && p.endSupervisor == nil { // after an error, the old version is started again
		p.start(startTimeout)
		s.event(events.ActionEnable, p)
	}
	return err
}

// revise returns rec updated to the wanted revision, and downloads the plugin if its digest differs.
func (f *Follower) revise(ctx context.Context, rec record, w cluster.WantedPlugin) (record, error) {
	rec.Remote, rec.Revision, rec.Enabled, rec.Settings = w.Remote, w.Revision, !w.Disabled, merge(rec.Settings, w.Settings)
	if rec.Digest == w.Digest {
		return rec, nil
	}
	auth, err := authconfig.Decode(w.RegistryAuth)
	if err != nil {
		return rec, err
	}
	name, _, _ := strings.Cut(w.Remote, "@")
	found, _, err := f.Store.resolve(ctx, name+"@"+w.Digest, auth)
	if err != nil {
		return rec, err
	}
	if err := checkGranted(&found.Config, w.Privileges); err != nil { // an index has a configuration for each platform
		return rec, err
	}
	return f.Store.download(ctx, rec, found, func(jsonstream.Message) {})
}

// merge returns the settings of this host, overridden by those of the swarm.
func merge(local, swarm cluster.PluginSettings) cluster.PluginSettings {
	all := cluster.PluginSettings{}
	maps.Copy(all, local)
	maps.Copy(all, swarm)
	return all
}
