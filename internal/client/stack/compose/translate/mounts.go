package translate

import (
	"cmp"
	"fmt"
	"path"
	"path/filepath"
	"slices"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/survey"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// replaceMounts replaces the bind mounts of a service with what their paths have become.
func (t *translator) replaceMounts(s *compose.Service) error {
	c := s.Spec.TaskTemplate.ContainerSpec
	var out []mount.Mount
	for i := 0; i < len(c.Mounts); i++ { // the list grows
		m := c.Mounts[i]
		at := slices.IndexFunc(t.paths, func(p *hostPath) bool { return m.Type == mount.TypeBind && p.Source == filepath.Clean(m.Source) })
		if at < 0 {
			out = append(out, m)
			continue
		}
		p, u := t.paths[at], t.useOf(t.paths[at], s, m)
		t.mountInner(p, u)
		var err error
		switch p.Mode {
		case compose.OnNode:
			m = t.nodeMount(p, u)
		case compose.AsFiles:
			m, err = t.filesMount(p, u)
		default:
			m, err = t.volumeMount(p, u)
		}
		if err != nil {
			return fmt.Errorf("service %s: %s: %w", s.Name, p.Name, err)
		}
		out = append(out, m)
	}
	c.Mounts = out
	return nil
}

// mountInner adds a bind mount for each path inside p that is stored apart from it, so that the service sees the same
// tree as on one host.
func (t *translator) mountInner(p *hostPath, u use) {
	c := u.service.Spec.TaskTemplate.ContainerSpec
	for _, inner := range t.inside(p) {
		rel := below(p.Source, inner.Source)
		covered := slices.ContainsFunc(u.hidden(), func(h string) bool { return h == rel || below(h, rel) != "" })
		if !covered && !p.contains(inner) && p.Mode != compose.OnNode {
			c.Mounts = append(c.Mounts, mount.Mount{Type: mount.TypeBind, Source: inner.Source, Target: path.Join(u.Target, rel), ReadOnly: u.ReadOnly})
		}
	}
}

// skipped returns what is not uploaded of a mounted folder.
func (u use) skipped() []string { return append(u.hidden(), ".git") }

// skippedByAll returns what is not uploaded of a path whose mounts share one copy: p.skip, except for the inner paths
// that are stored with p.
func (t *translator) skippedByAll(p *hostPath) []string {
	return slices.DeleteFunc(slices.Clone(p.skip), func(rel string) bool {
		return slices.ContainsFunc(t.inside(p), func(inner *hostPath) bool { return below(p.Source, inner.Source) == rel && p.contains(inner) })
	})
}

// contains reports whether a path inside p is stored with it, in the same volume or upload. If both keep writes, an inner
// folder is stored apart, so that what is written to it is only in its own copy.
func (p *hostPath) contains(inner *hostPath) bool {
	if p.isVolume() {
		return inner.isVolume() && p.volume.name == inner.volume.name
	}
	return p.Mode == inner.Mode && !(p.keepsWrites() && inner.keepsWrites() && inner.content.Kind == survey.Folder)
}

// created reports whether a node creates the source of a bind mount.
func created(m mount.Mount) bool { return m.BindOptions != nil && m.BindOptions.CreateMountpoint }

func (t *translator) nodeMount(p *hostPath, u use) mount.Mount {
	m, had := u.Mount, u.current.Type == mount.TypeBind && path.Clean(u.current.Source) == p.nodePath
	if p.nodePath != filepath.ToSlash(p.Source) {
		m.Source = p.nodePath
	}
	if p.OfProject() {
		t.explain(u.service, "%s: the path %s of the node", p.Name, p.nodePath)
	}
	if had && !created(u.current) || !had && !(p.Create && t.nowhere(p)) {
		t.followPath(u.service, p, had)
		return m
	}
	if !had {
		t.warn("service %s: no node has %s, so its node creates it as an empty directory, which is neither moved nor backed up",
			u.service.Name, p.nodePath)
	}
	m.BindOptions = new(*cmp.Or(m.BindOptions, &mount.BindOptions{}))
	m.BindOptions.CreateMountpoint = true
	return m
}

func (t *translator) filesMount(p *hostPath, u use) (mount.Mount, error) {
	switch {
	case p.content.Kind == survey.Missing:
		t.warn("service %s: %s does not exist, so %s is an empty folder", u.service.Name, p.Name, u.Target)
		return mount.Mount{Type: mount.TypeTmpfs, Target: u.Target, ReadOnly: u.ReadOnly}, nil
	case u.ReadOnly || p.keepsWrites():
		t.explain(u.service, "%s: uploaded", p.Name)
	default:
		t.explain(u.service, "%s: uploaded; what a task writes to its copy is lost with the task", p.Name)
	}
	if folderOf(u.current) != "" {
		t.warn("service %s: %s no longer shows the volume %s, which keeps its data", u.service.Name, u.Target, u.current.Source)
	}
	if t.labelCopy(p, u); p.keepsWrites() {
		return t.Computer.Pack(p.Path, t.skippedByAll(p), u.Mount)
	}
	return t.Computer.Pack(p.Path, u.skipped(), u.Mount)
}

func (t *translator) volumeMount(p *hostPath, u use) (mount.Mount, error) {
	v := p.volume
	m := mount.Mount{Type: mount.TypeVolume, Source: v.name, Target: u.Target, ReadOnly: u.ReadOnly, VolumeOptions: &mount.VolumeOptions{
		NoCopy: true, Subpath: v.subpath, Labels: map[string]string{compose.LabelStack: t.stack.Name, cluster.LabelFolder: v.folder},
	}}
	where := "the volume " + v.name
	if v.subpath != "" {
		where = v.subpath + " in " + where
	}
	if v.mountedBy(u.current) { // the folder on this computer changes nothing any more
		if owner := u.current.VolumeOptions.Labels[cluster.LabelOwner]; owner != "" {
			m.VolumeOptions.Labels[cluster.LabelOwner] = owner
		}
	} else if p.Mode == compose.AsVolume && p.content.Owner != "" {
		m.VolumeOptions.Labels[cluster.LabelOwner] = p.content.Owner
	}
	seeded := v.mountedBy(u.current) && len(cluster.MountedImages([]mount.Mount{u.current})) > 0
	mustMatchSeed := t.Cloned && !p.chosen && !slices.Contains(t.AcceptedSeeds, v.folder)
	switch {
	case seeded && mustMatchSeed && p.content.Size > 0: // a warning would only be in the log
		packed, err := t.Computer.Pack(p.Path, u.skipped(), m)
		if err != nil {
			return m, err
		} else if !slices.Equal(cluster.MountedImages([]mount.Mount{packed}), cluster.MountedImages([]mount.Mount{u.current})) {
			return m, errs.Invalidf("the commit changes files there, which would not reach %s. In x-skep.paths, seed confirms "+
				"that, and files replaces the volume. With seed, a file of a folder follows commits if it is also mounted by itself, with :ro", where)
		}
		m.VolumeOptions = u.current.VolumeOptions
	case seeded: // a changed seed would only restart the service
		if m.VolumeOptions = u.current.VolumeOptions; p.chosen || p.content.Size == 0 {
			break
		}
		if p.content.Kind == survey.File {
			t.warn("%s is %s: changes %s are not uploaded. x-skep.paths can confirm that (seed) or change it (files)", p.Name, where, t.origin())
		} else {
			t.warn("%s is %s: changes %s are not uploaded. To deploy a file of it, mount that too: %[1]s/FILE:%[4]s:ro. "+
				"x-skep.paths can confirm the volume (seed) or replace it (files)", p.Name, where, t.origin(), path.Join(u.Target, "FILE"))
		}
	case p.Mode == compose.AsSeed && p.content.Kind != survey.Missing:
		if !v.isNew {
			t.warn("%s: the volume %s exists already, and gets these files only if it is empty", p.Name, v.name)
		}
		t.explain(u.service, "%s: %s, which starts with these files; later changes are not uploaded", p.Name, where)
		return t.Computer.Pack(p.Path, u.skipped(), m)
	case p.content.Kind == survey.File || p.content.Kind == survey.Missing && survey.FileName(p.Name) && survey.FileName(u.Target):
		if v.isNew {
			return m, errs.Invalidf("the volume of a single file cannot start empty: create the file, and choose seed")
		}
		m.VolumeOptions.Subpath = cluster.SingleFile
	case p.content.Files > 0 && !p.chosen && t.Cloned: // a warning would only be in the log
		return m, errs.Invalidf("the commit has files there, which would not reach %s: choose files or volume in x-skep.paths", where)
	case p.content.Files > 0 && !p.chosen:
		t.warn("%s is %s: its files on this computer are not uploaded. x-skep.paths can confirm that (volume) or change it (seed, files)",
			p.Name, where)
	}
	if u.current.Type == mount.TypeBind {
		t.warn("service %s: the data in %s on its node is not copied to %s", u.service.Name, u.current.Source, where)
	}
	t.explain(u.service, "%s: %s", p.Name, where)
	return m, nil
}
