package writer

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
)

// mounts returns the fields volumes and tmpfs of a service, and the options in volumes that Docker accepts and ignores.
func (w *writer) mounts(service string, all []mount.Mount) (volumes []mapping, tmpfs, ignored []string) {
	for _, m := range all {
		var options, ignoredOptions mapping
		switch m.Type = cmp.Or(m.Type, mount.TypeBind); m.Type {
		case mount.TypeVolume:
			o := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{})
			if ignoredOptions.set("subpath", o.Subpath); m.Source == "" {
				ignoredOptions = append(ignoredOptions, present(field{"nocopy", o.NoCopy}, field{"labels", pairs(o.Labels)})...)
				break
			}
			m.Source = w.volume(m)
			options.set("nocopy", o.NoCopy)
		case mount.TypeBind:
			options.set("propagation", cmp.Or(m.BindOptions, &mount.BindOptions{}).Propagation)
		case mount.TypeTmpfs:
			o := cmp.Or(m.TmpfsOptions, &mount.TmpfsOptions{})
			if slices.ContainsFunc(o.Options, func(words []string) bool { return slices.Equal(words, []string{"exec"}) }) {
				tmpfs = append(tmpfs, executableTmpfs(m))
				continue
			}
			options.set("size", o.SizeBytes)
			ignoredOptions.set("mode", o.Mode)
		case mount.TypeCluster, mount.TypeImage:
			options.set("subpath", cmp.Or(m.ImageOptions, &mount.ImageOptions{}).Subpath)
			w.note("service %s: Docker 20.10 has no mounts of the type %s, and refuses the file.", service, m.Type)
			d := declaration{key: m.Source, name: m.Source} // Docker needs the source declared under volumes; package reader does not
			known := slices.ContainsFunc(w.declared["volumes"], func(x declaration) bool { return x.key == d.key })
			if m.Type == mount.TypeCluster && !known && !notInKeys.MatchString(d.key) {
				w.declared["volumes"] = append(w.declared["volumes"], d)
			}
		}
		for _, f := range ignoredOptions {
			ignored = append(ignored, fmt.Sprintf("%s.%s of %s", m.Type, f.key, m.Target))
		}
		volumes = append(volumes, present(
			field{"type", m.Type}, field{"source", m.Source}, field{"target", m.Target}, field{"read_only", m.ReadOnly},
			field{"consistency", m.Consistency}, field{string(m.Type), append(options, ignoredOptions...)},
		))
	}
	return volumes, tmpfs, ignored
}

// executableTmpfs returns a mount as an entry of the field tmpfs, since only that has the option exec.
func executableTmpfs(m mount.Mount) string {
	options := []string{"exec"}
	if m.ReadOnly {
		options = append(options, "ro")
	}
	if n := m.TmpfsOptions.SizeBytes; n != 0 {
		options = append(options, "size="+size(n))
	}
	if mode := m.TmpfsOptions.Mode; mode != 0 {
		options = append(options, fmt.Sprintf("mode=%o", uint32(mode)))
	}
	return m.Target + ":" + strings.Join(options, ",")
}
