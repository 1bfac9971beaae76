package agent

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/template"
)

// templateData is the data for the templates of one task.
type templateData struct {
	task template.Task
	// expanded caches the results by template. Expanding one again gives the same text, so that the mount that is
	// checked is the one that is used.
	expanded map[string]string
	size     int // of the results
}

// maxExpanded is above what the kernel passes to a process as its environment.
const maxExpanded = 16 << 20

func templateDataOf(t *nodeapi.WantedTask, node *swarm.NodeDescription) *templateData {
	var f template.Task
	f.Service.ID, f.Service.Name, f.Service.Labels = t.ServiceID, t.ServiceName, t.ServiceLabels
	f.Node.ID, f.Node.Hostname = t.NodeID, node.Hostname
	f.Node.Platform.Architecture, f.Node.Platform.OS = node.Platform.Architecture, node.Platform.OS
	f.Task.ID, f.Task.Name, f.Task.Slot = t.ID, t.Name, t.NodeID
	if t.Slot > 0 {
		f.Task.Slot = strconv.Itoa(t.Slot)
	}
	return &templateData{task: f, expanded: map[string]string{}}
}

func (f *templateData) expand(s string) (string, error) {
	if !strings.Contains(s, "{{") {
		return s, nil
	}
	if out, found := f.expanded[s]; found {
		return out, nil
	}
	t, err := template.ForTask(s)
	if err != nil {
		return "", err
	}
	out, err := t.Expand(&f.task)
	if f.size += len(out); f.size > maxExpanded {
		return "", errs.Invalidf("the templates of a task may expand to %d MiB in all", maxExpanded>>20)
	}
	if err == nil {
		f.expanded[s] = out
	}
	return out, err
}

// env expands the values of variables.
func (f *templateData) env(values []string) ([]string, error) {
	var all []string
	for _, v := range values {
		name, value, ok := strings.Cut(v, "=")
		if ok {
			expanded, err := f.expand(value)
			if err != nil {
				return nil, fmt.Errorf("expanding env failed: expanding env %q: %w", name, err) // the value may be a password
			}
			v = name + "=" + expanded
		}
		all = append(all, v)
	}
	return all, nil
}

// mounts expands sources, targets, and the labels and driver options of volumes.
func (f *templateData) mounts(mounts []mount.Mount) ([]mount.Mount, error) {
	all := slices.Clone(mounts)
	for i := range all {
		m := &all[i]
		for name, s := range map[string]*string{"source": &m.Source, "target": &m.Target} {
			expanded, err := f.expand(*s)
			if err != nil {
				return nil, fmt.Errorf("expanding mounts failed: expanding mount %s %q: %w", name, *s, err)
			}
			*s = expanded
		}
		if m.VolumeOptions == nil {
			continue
		}
		opts := *m.VolumeOptions
		var err error
		if opts.Labels, err = f.values(opts.Labels); err != nil {
			return nil, fmt.Errorf("expanding mounts failed: expanding volume labels: %w", err)
		}
		if opts.DriverConfig != nil {
			driver := *opts.DriverConfig
			if driver.Options, err = f.values(driver.Options); err != nil {
				return nil, fmt.Errorf("expanding mounts failed: expanding volume driver config: %w", err)
			}
			opts.DriverConfig = &driver
		}
		m.VolumeOptions = &opts
	}
	return all, nil
}

// values returns a copy of a map with its values expanded.
func (f *templateData) values(in map[string]string) (map[string]string, error) {
	out := maps.Clone(in)
	for k, v := range in {
		expanded, err := f.expand(v)
		if err != nil {
			return nil, fmt.Errorf("expanding map entry %q: %w", k, err)
		}
		out[k] = expanded
	}
	return out, nil
}
