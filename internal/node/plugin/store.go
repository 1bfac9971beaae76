// Package plugin installs and runs managed plugins for volumes, logs and CSI. Their containers belong to an engine of
// their own, so no request about containers can reach them. The package never calls a plugin's driver: it puts the
// plugins into a pluginclient.Registry, where volume, csi and engine find them.
package plugin

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/events"
	api "github.com/moby/moby/api/types/plugin"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Config configures a Store. All fields are required.
type Config struct {
	// Dir has a directory for each plugin, with its record and its propagated mount. RunDir has their sockets.
	Dir, RunDir string
	// Engine has the host, the layers and the cgroup of the plugins' engine. The Store sets its other fields.
	Engine   engine.Config
	Files    image.Plugins
	Registry *pluginclient.Registry
	// Users returns what needs a plugin now, and the volumes that will need it later.
	Users func(name string) (now, later []string)
	// Changed is called when the state of a plugin has changed. It must not block.
	Changed func()
	Publish func(events.Type, events.Action, events.Actor)
	Health  *health.Board
	Log     *slog.Logger
}

// Store has the managed plugins of one host. A ref is a plugin's name, with or without the tag latest, its id or a
// unique prefix of that.
type Store struct {
	cfg        Config
	ctx        context.Context // ends with Close
	stop       context.CancelFunc
	work       sync.WaitGroup // the goroutines that Close waits for
	containers *containers
	busy       keylock.Keyed // by name, while a plugin is changed

	mu      sync.Mutex
	plugins map[string]*instance // by name
}

// Open reads the plugins, removes what interrupted commands have left, and starts the enabled plugins in the
// background. Callers of the Registry wait for those that they need.
func Open(ctx context.Context, cfg Config) (*Store, error) {
	s := &Store{cfg: cfg, containers: newContainers(cfg), plugins: map[string]*instance{}}
	s.ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx))
	if err := s.load(ctx); err != nil {
		s.stop()
		return nil, err
	}
	for _, p := range s.plugins {
		if p.record().Enabled {
			p.start(startTimeout)
		} else {
			p.setStatus(status{})
		}
	}
	return s, nil
}

// Close stops watching the plugins, which go on running.
func (s *Store) Close() error {
	s.end()
	return s.containers.close()
}

// Halt stops the plugins because the host shuts down. They stay enabled.
func (s *Store) Halt() {
	s.end()
	s.containers.halt()
}

// end ends the background goroutines and waits for them. It holds mu while it cancels, so that background starts no
// more.
func (s *Store) end() {
	s.mu.Lock()
	s.stop()
	s.mu.Unlock()
	s.work.Wait()
}

// background runs f in a goroutine that Close waits for. After Close it does not, and returns false.
func (s *Store) background(f func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return false
	}
	s.work.Go(f)
	return true
}

// List returns all plugins, sorted by name.
func (s *Store) List() (list []api.Plugin) {
	for _, p := range s.all() {
		list = append(list, p.record().describe())
	}
	return list
}

// Inspect returns a plugin.
func (s *Store) Inspect(ref string) (api.Plugin, error) {
	p, err := s.find(ref)
	if err != nil {
		return api.Plugin{}, err
	}
	return p.record().describe(), nil
}

func (s *Store) all() []*instance {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.plugins), func(a, b *instance) int { return strings.Compare(a.name, b.name) })
}

// named returns the plugin with exactly that name, or nil.
func (s *Store) named(name string) *instance {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.plugins[name]
}

func (s *Store) find(ref string) (*instance, error) {
	if name, err := Name(ref); err == nil {
		if p := s.named(name); p != nil {
			return p, nil
		}
	}
	found := slices.DeleteFunc(s.all(), func(p *instance) bool { return ref == "" || !strings.HasPrefix(p.id, ref) })
	if len(found) != 1 {
		return nil, errs.NotFoundf("plugin %q not found", ref)
	}
	return found[0], nil
}

// change calls do with a plugin that no other command changes meanwhile.
func (s *Store) change(ctx context.Context, ref string, do func(*instance) error) error {
	p, err := s.find(ref)
	if err != nil {
		return err
	}
	unlock, err := s.busy.Lock(ctx, p.name)
	if err != nil {
		return err
	}
	defer unlock()
	if s.named(p.name) != p {
		return errs.NotFoundf("plugin %q not found", ref) // it was removed meanwhile
	}
	return do(p)
}

func (s *Store) event(action events.Action, p *instance) {
	s.cfg.Publish(events.PluginEventType, action, events.Actor{ID: p.id, Attributes: map[string]string{"name": p.name}})
}

// Name returns the name of a plugin as it is stored and shown: in the short form, and with a tag.
func Name(name string) (string, error) {
	named, err := parseRemote(name)
	if err != nil {
		return "", err
	}
	if _, pinned := named.(reference.Digested); pinned {
		return "", errs.Invalidf("the name of a plugin cannot have a digest")
	}
	return reference.FamiliarString(named), nil
}

// LocalName returns the name under which a plugin is installed: its alias, or else its remote name without a digest.
func LocalName(alias, remote string) (string, error) {
	if alias == "" {
		alias, _, _ = strings.Cut(remote, "@")
	}
	return Name(alias)
}

func parseRemote(remote string) (reference.Named, error) {
	named, err := reference.ParseNormalizedNamed(remote)
	if err != nil {
		return nil, errs.Invalidf("%v", err)
	}
	return reference.TagNameOnly(named), nil
}
