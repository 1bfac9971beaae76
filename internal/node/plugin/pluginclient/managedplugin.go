package pluginclient

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
)

// The interfaces that only managed plugins implement.
const (
	Log = "LogDriver"
	CSI = "CSI"
)

// Managed describes a plugin that the daemon runs. Package plugin replaces it whenever the plugin's state changes.
type Managed struct {
	Name  string // with its tag
	Kinds []string
	// Socket is the host's path of the plugin's socket. The plugin can write to the socket's directory, so connect with
	// package socketfile.
	Socket string
	// LogDir is the host's directory for the FIFOs of logs, which the plugin has at LogPath.
	LogDir string
	// Mount is the path of the propagated mount in the plugin's container, or "". HostMount is its path on the host; the
	// plugin can change what is below it.
	Mount, HostMount string

	Err      error           // why it does not run; nil if it does
	Disabled bool            // Err is set too
	Starting <-chan struct{} // closed when the start has succeeded or failed; nil if it is not starting
	Hangs    bool            // it runs, and has not answered the last probe
}

// LogPath is the directory in which log plugins find the FIFOs of containers.
const LogPath = "/run/docker/logging"

// Subpath converts a path in the plugin's container to one that is relative to HostMount.
func (m *Managed) Subpath(inPlugin string) (string, error) {
	rest, found := strings.CutPrefix(path.Clean(inPlugin)+"/", m.Mount+"/")
	if m.Mount == "" || !found {
		return "", fmt.Errorf("%s is outside of the plugin's propagated mount (%q)", sanitize.Summary(inPlugin, maxError), m.Mount)
	}
	return path.Clean(rest), nil
}

// SameName reports whether two names mean one plugin.
func SameName(a, b string) bool { return ShortName(a) == ShortName(b) }

// ShortName returns a name without the tag latest.
func ShortName(name string) string { return strings.TrimSuffix(name, ":latest") }

// Put adds a managed plugin, or replaces the one with its name.
func (r *Registry) Put(m Managed) {
	p := &Plugin{Name: m.Name, Managed: &m, err: m.Err}
	switch {
	case m.Hangs:
		p.err, p.retryAt = fmt.Errorf("it does not answer: %w", context.DeadlineExceeded), time.Now().Add(maxPause)
	case m.Err == nil:
		p.kinds = m.Kinds
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.managed[ShortName(m.Name)] = p
}

// Delete removes a managed plugin.
func (r *Registry) Delete(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.managed, ShortName(name))
}

// Installed reports whether a managed plugin implements kind, whatever its state.
func (r *Registry) Installed(name, kind string) bool { return r.findManaged(name, kind) != nil }

func (r *Registry) findManaged(name, kind string) *Plugin {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if p := r.managed[ShortName(name)]; p != nil && slices.Contains(p.Managed.Kinds, kind) {
		return p
	}
	return nil
}

// Managed returns the managed plugin that implements kind, or nil if there is none of that name. It waits for a plugin
// that is starting. If the plugin does not run, the error is errdefs.ErrUnavailable.
func (r *Registry) Managed(ctx context.Context, name, kind string) (*Managed, error) {
	p, err := r.awaitManaged(ctx, name, kind)
	if p == nil {
		return nil, err
	}
	return p.Managed, nil
}

func (r *Registry) awaitManaged(ctx context.Context, name, kind string) (*Plugin, error) {
	p := r.findManaged(name, kind)
	if p != nil && p.Managed.Starting != nil {
		select {
		case <-p.Managed.Starting:
			p = r.findManaged(name, kind)
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	if p != nil && p.Managed.Err != nil {
		return nil, errs.Unavailablef("plugin %s: %v", p.Name, p.Managed.Err)
	}
	return p, nil
}

// Running returns the managed plugins that implement kind and answer, sorted by name.
func (r *Registry) Running(kind string) (all []*Managed) {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(r.managed)) {
		if m := r.managed[name].Managed; m.Err == nil && !m.Hangs && slices.Contains(m.Kinds, kind) {
			all = append(all, m)
		}
	}
	return all
}
