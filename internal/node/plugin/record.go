package plugin

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	api "github.com/moby/moby/api/types/plugin"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// record is a plugin's plugin.json. Every command takes effect by one write of it: files and containers that no record
// refers to are leftovers.
type record struct {
	ID, Name string
	Remote   string // the name in its registry
	Digest   string `json:",omitempty"` // empty if it was created on this host
	Files    image.PluginFiles
	Config   api.Config
	Settings cluster.PluginSettings `json:",omitempty"`
	Enabled  bool
	// Revision is the last one of the swarm's plugin that was applied. It is empty for a plugin of this host alone.
	Revision string `json:",omitempty"`
}

const (
	recordFile = "plugin.json"
	idBytes    = 32
)

func (r record) describe() api.Plugin {
	return api.Plugin{
		ID: r.ID, Name: r.Name, PluginReference: r.Remote, Enabled: r.Enabled, Config: r.Config, Settings: r.Settings.Apply(&r.Config),
	}
}

// save writes the record to disk, and then makes it the plugin's.
func (p *instance) save(rec record) error {
	raw, err := json.Marshal(rec)
	if err != nil {
		return err
	}
	if err := atomicfile.Save(filepath.Join(p.dir(), recordFile), raw); err != nil {
		return fmt.Errorf("plugin %s: %w", p.name, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rec = rec
	return nil
}

// load reads the records, and removes leftovers.
func (s *Store) load(ctx context.Context) error {
	entries, err := os.ReadDir(s.cfg.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("plugins: %w", err)
	}
	var orphans []*instance
	damaged := false
	for _, e := range entries {
		if id, err := hex.DecodeString(e.Name()); err != nil || len(id) != idBytes {
			continue
		}
		dir := filepath.Join(s.cfg.Dir, e.Name())
		var rec record
		_, _, err := atomicfile.Load(filepath.Join(dir, recordFile), func(raw []byte) error {
			rec = record{}
			return json.Unmarshal(raw, &rec)
		})
		switch {
		case errors.Is(err, fs.ErrNotExist):
			orphans = append(orphans, newInstance(s, record{ID: e.Name()}))
		case err != nil:
			damaged = true
			s.cfg.Health.Set(health.Damaged, "the record of the plugin in "+dir,
				"move the directory to a safe place, since it may have the plugin's volumes, "+
					"then restart the daemon and install the plugin again: "+err.Error())
		default:
			s.plugins[rec.Name] = newInstance(s, rec)
		}
	}
	if damaged { // it is unknown which files and container that plugin has
		return nil
	}
	if err := s.sweep(ctx, orphans); err != nil {
		s.cfg.Log.Warn("cannot remove what an interrupted command has left of a plugin", "err", err)
	}
	return nil
}

// sweep removes the directories of orphans, which are plugins without a record, and the files and containers that no
// plugin has.
func (s *Store) sweep(ctx context.Context, orphans []*instance) error {
	var files []string
	enabled := map[string]bool{}
	for _, p := range s.plugins {
		files, enabled[p.container()] = append(files, p.rec.Files.ID), p.rec.Enabled
	}
	if err := s.containers.sweep(ctx, enabled); err != nil {
		return err
	}
	err := s.cfg.Files.Sweep(ctx, files)
	for _, p := range orphans {
		err = errors.Join(err, p.removeDirs())
	}
	return err
}
