// Package pluginclient finds plugins and calls them with Docker's plugin protocol. A plugin is a process
// with a socket below /run/docker/plugins or a file that has its address, or a managed plugin that
// package plugin has put into the Registry. The package limits the size of responses. It neither
// starts plugins nor interprets their drivers' calls.
package pluginclient

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/errs"
)

// Volume is the interface name of volume plugins.
const Volume = "VolumeDriver"

// Dirs are the directories in which plugins are found.
type Dirs struct {
	Sockets string   // NAME.sock, or NAME/NAME.sock
	Specs   []string // NAME.spec or NAME.json, or the same below NAME
}

// DockerDirs returns Docker's directories.
func DockerDirs() Dirs {
	return Dirs{Sockets: "/run/docker/plugins", Specs: []string{"/etc/docker/plugins", "/usr/lib/docker/plugins"}}
}

// activate is the call that returns the interfaces of a plugin.
const activate = "Plugin.Activate"

// maxPlugins is the maximum number of plugins in a directory.
const maxPlugins = 256

// Registry has the plugins of a host. It searches the directories again for each request, because
// plugins come and go without notice. A nil Registry has no plugins.
type Registry struct {
	dirs    Dirs
	mu      sync.Mutex
	known   map[string]*Plugin // by name
	managed map[string]*Plugin // by ShortName
}

// New returns a Registry. It does not search the directories yet.
func New(dirs Dirs) *Registry {
	return &Registry{dirs: dirs, known: map[string]*Plugin{}, managed: map[string]*Plugin{}}
}

// scan searches for plugins and returns them, sorted by name. A plugin whose file has changed was
// restarted, so it becomes a new Plugin. Of the managed plugins it returns the enabled ones for volumes.
func (r *Registry) scan() []*Plugin {
	if r == nil {
		return nil
	}
	found := r.dirs.find()
	r.mu.Lock()
	defer r.mu.Unlock()
	current := map[string]*Plugin{}
	for name, path := range found {
		info, err := os.Stat(path)
		if err != nil {
			continue // it was removed meanwhile
		}
		if p := r.known[name]; p != nil && p.path == path && os.SameFile(p.info, info) && p.info.ModTime().Equal(info.ModTime()) {
			current[name] = p
		} else {
			current[name] = &Plugin{Name: name, path: path, info: info}
		}
	}
	r.known = current
	all := slices.Collect(maps.Values(current))
	for _, p := range r.managed {
		if !p.Managed.Disabled && slices.Contains(p.Managed.Kinds, Volume) {
			all = append(all, p)
		}
	}
	slices.SortFunc(all, func(a, b *Plugin) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// find returns the files of the plugins by the plugins' names. Sockets take precedence over files
// with an address.
func (d Dirs) find() map[string]string {
	found := map[string]string{}
	add := func(dir string, exts ...string) {
		entries, _ := os.ReadDir(dir) // the directory is usually missing
		for _, e := range entries[:min(len(entries), maxPlugins)] {
			paths := []string{filepath.Join(dir, e.Name())}
			if e.IsDir() {
				paths = nil
				for _, ext := range exts {
					paths = append(paths, filepath.Join(dir, e.Name(), e.Name()+ext))
				}
			}
			for _, path := range paths {
				ext := filepath.Ext(path)
				name := strings.TrimSuffix(filepath.Base(path), ext)
				if name != "" && found[name] == "" && slices.Contains(exts, ext) && typeMatchesExt(path) {
					found[name] = path
				}
			}
		}
	}
	add(d.Sockets, socketExt)
	for _, dir := range d.Specs {
		add(dir, ".spec", ".json")
	}
	return found
}

const socketExt = ".sock"

// typeMatchesExt reports whether the type of the file at path matches its extension.
func typeMatchesExt(path string) bool {
	info, err := os.Stat(path)
	return err == nil && (info.Mode().Type() == os.ModeSocket) == (filepath.Ext(path) == socketExt)
}

// Names returns the names of the plugins that are known to implement kind. It does not wait for new
// plugins, but requests their interfaces, so that a later call includes them.
func (r *Registry) Names(kind string) (names []string) {
	for _, p := range r.scan() {
		if p.implements(kind) {
			names = append(names, p.Name)
		}
		p.requestKinds()
	}
	return names
}

// All returns all plugins. It waits until their interfaces are known, except for plugins that have
// recently timed out.
func (r *Registry) All(ctx context.Context) []*Plugin {
	all := r.scan()
	for _, p := range all {
		p.requestKinds()
	}
	for _, p := range all {
		if !p.timedOut() {
			p.awaitKinds(ctx)
		}
	}
	return all
}

// Of returns the plugins that implement kind.
func (r *Registry) Of(ctx context.Context, kind string) []*Plugin {
	return slices.DeleteFunc(r.All(ctx), func(p *Plugin) bool { return !p.implements(kind) })
}

// Get returns a plugin that implements kind. If it does not exist, the error is
// errdefs.ErrNotFound. If it does not respond, the error is errdefs.ErrUnavailable.
func (r *Registry) Get(ctx context.Context, name, kind string) (*Plugin, error) {
	p, err := r.awaitManaged(ctx, name, kind)
	if err != nil {
		return nil, err
	}
	if p == nil {
		all := r.scan()
		at := slices.IndexFunc(all, func(p *Plugin) bool { return SameName(p.Name, name) })
		if at < 0 {
			return nil, errs.NotFoundf("plugin %q not found", name)
		}
		p = all[at]
	}
	if p.implements(kind) {
		return p, nil
	}
	p.retry()
	p.awaitKinds(ctx)
	switch err := p.Err(); {
	case err != nil:
		return nil, errs.Unavailablef("%v", err)
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case !p.implements(kind):
		return nil, errs.NotFoundf("Plugin does not implement the requested driver: plugin=%q, requested implementation=%q", name, kind)
	}
	return p, nil
}

// Call calls a method of a plugin and converts errors for callers outside of this package: an error
// message of the plugin is errdefs.ErrInvalidArgument, and a missing or unresponsive plugin is
// errdefs.ErrUnavailable.
func (r *Registry) Call(ctx context.Context, name, kind, method string, within time.Duration, in, out any) error {
	p, err := r.Get(ctx, name, kind)
	if err == nil {
		err = p.Call(ctx, method, within, in, out)
	}
	var refused Refused
	switch {
	case err == nil:
		return nil
	case errors.As(err, &refused):
		return errs.Invalidf("plugin %q: %v", name, err)
	}
	return errs.Unavailablef("plugin %q: %v", name, err)
}

// Plugin is a running plugin.
type Plugin struct {
	Name    string
	Managed *Managed // nil if the daemon does not run it
	path    string   // the file by which it was found
	info    os.FileInfo

	mu         sync.Mutex
	kinds      []string      // the interfaces that it implements; nil if unknown
	err        error         // why kinds is unknown
	retryAt    time.Time     // after a timeout, no activation is tried before this time
	pause      time.Duration // the current backoff; only a successful call other than activate resets it
	requesting chan struct{} // closed when the running activation ends; nil if there is none
}

const (
	activateTimeout = 3 * time.Second  // bounds the activate call
	minPause        = 10 * time.Second // first backoff after a timeout
	maxPause        = 10 * time.Minute // longest backoff
)

// Kinds returns the names of the interfaces that the plugin implements.
func (p *Plugin) Kinds() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.kinds
}

func (p *Plugin) implements(kind string) bool { return slices.Contains(p.Kinds(), kind) }

// Err returns why the plugin's interfaces are not known, or why it no longer responds.
func (p *Plugin) Err() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}

func (p *Plugin) timedOut() bool { return errors.Is(p.Err(), context.DeadlineExceeded) }

// requestKinds requests the plugin's interfaces in the background, unless they are known, a request is
// running, the plugin has recently timed out, or it is a managed plugin that does not run.
func (p *Plugin) requestKinds() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.kinds != nil || p.requesting != nil || time.Now().Before(p.retryAt) || p.Managed != nil && p.Managed.Err != nil {
		return
	}
	done := make(chan struct{})
	p.requesting = done
	go func() {
		defer close(done)
		var resp struct{ Implements []string }
		err := p.Call(context.Background(), activate, activateTimeout, nil, &resp)
		if _, refused := errors.AsType[Refused](err); p.Managed != nil && (err == nil || refused) {
			resp.Implements, err = p.Managed.Kinds, nil // a managed plugin need not implement activate
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.requesting, p.err = nil, err; err == nil {
			p.kinds = append([]string{}, resp.Implements...)
		}
	}()
}

// retry is requestKinds without the backoff after a timeout. It is called when a user names the plugin,
// because the user may just have fixed it.
func (p *Plugin) retry() {
	p.mu.Lock()
	p.retryAt = time.Time{}
	p.mu.Unlock()
	p.requestKinds()
}

// awaitKinds waits until a running request for the plugin's interfaces has ended.
func (p *Plugin) awaitKinds(ctx context.Context) {
	p.mu.Lock()
	requesting := p.requesting
	p.mu.Unlock()
	if requesting == nil {
		return
	}
	select {
	case <-requesting:
	case <-ctx.Done():
	}
}

// recordFailure records that the plugin does not respond. It has no interfaces until it is activated again.
func (p *Plugin) recordFailure(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.kinds, p.err = nil, err
	if errors.Is(err, context.DeadlineExceeded) {
		p.pause = min(max(minPause, 2*p.pause), maxPause)
		p.retryAt = time.Now().Add(p.pause)
	}
}

// recordSuccess resets the backoff after the plugin has answered a call.
func (p *Plugin) recordSuccess() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pause = 0
}
