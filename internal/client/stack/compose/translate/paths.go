package translate

import (
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/bundle"
	"github.com/skep-dev/skep/internal/client/stack/compose/survey"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// hostPath is the source of bind mounts, with what it becomes. Its Mode stays empty while that is unclear.
type hostPath struct {
	compose.Path
	uses    []use
	content survey.Content
	skip    []string // the paths in it that no service sees there
	chosen  bool     // by x-skep.paths
	doubt   string   // why Mode is empty
	// brokenBind means that it was a volume or an upload, and that a service now binds a path that no node has.
	brokenBind bool

	nodePath string // with OnNode: the path on the nodes
	volume   volume // with AsVolume and AsSeed
	copyKey  string // the key of its copy; empty unless keepsWrites is true
}

// use is a bind mount of a service.
type use struct {
	mount.Mount
	service *compose.Service
	current mount.Mount // what the service has at that target in the swarm; zero if it has nothing
}

func (p *hostPath) writable() bool {
	return slices.ContainsFunc(p.uses, func(u use) bool { return !u.ReadOnly })
}

func (p *hostPath) isVolume() bool { return p.Mode == compose.AsVolume || p.Mode == compose.AsSeed }

// below returns the path of inner relative to outer, with slashes, or "" unless outer contains it.
func below(outer, inner string) string {
	if rel, err := filepath.Rel(outer, inner); err == nil && rel != "." && filepath.IsLocal(rel) {
		return filepath.ToSlash(rel)
	}
	return ""
}

// inside returns the mounted paths that p contains.
func (t *translator) inside(p *hostPath) []*hostPath {
	return slices.DeleteFunc(slices.Clone(t.paths), func(other *hostPath) bool { return below(p.Source, other.Source) == "" })
}

// useOf returns the use for a mount of p in a service.
func (t *translator) useOf(p *hostPath, s *compose.Service, m mount.Mount) use {
	u := use{Mount: m, service: s}
	if old := t.running(s); old != nil {
		for _, current := range cluster.MountsOf(old) {
			if path.Clean(current.Target) == m.Target {
				u.current = current
			}
		}
	}
	if p.brokenBind && u.current.Type == mount.TypeBind && len(t.NodesWith[path.Clean(u.current.Source)]) == 0 {
		u.current = t.formerMount(u)
	}
	return u
}

// formerMount returns the last upload or volume of a path that a revision has at the target of a use, or the zero value.
func (t *translator) formerMount(u use) mount.Mount {
	for _, d := range t.Deployed {
		for _, m := range cluster.MountsOf(&d.Spec) {
			if d.Name == u.service.Name && m.Target == u.Target && (bundle.Shipped(m) || folderOf(m) != "") {
				return m
			}
		}
	}
	return mount.Mount{}
}

// hidden returns the paths in a mount that other mounts of its service cover, as /app/node_modules does in /app.
func (u use) hidden() (paths []string) {
	for _, m := range cluster.MountsOf(&u.service.Spec) {
		if rel := below(u.Target, m.Target); rel != "" {
			paths = append(paths, rel)
		}
	}
	return paths
}

// decidePaths sets the mode of each path, or returns an error that lists the unclear ones.
func (t *translator) decidePaths() error {
	for _, written := range t.stack.Paths {
		p := &hostPath{Path: written, chosen: written.Mode != "", nodePath: filepath.ToSlash(written.Source)}
		for i := range t.stack.Services {
			s := &t.stack.Services[i]
			for _, m := range cluster.MountsOf(&s.Spec) {
				if m.Type == mount.TypeBind && filepath.Clean(m.Source) == p.Source {
					p.uses = append(p.uses, t.useOf(p, s, m))
				}
			}
		}
		t.paths = append(t.paths, p)
		t.decideBySwarm(p)
	}
	for _, p := range slices.Backward(t.paths) { // a folder depends on those inside it
		if err := t.decideByContent(p); err != nil {
			return fmt.Errorf("%s: %w", p.Name, err)
		}
	}
	if err := t.assignVolumes(); err != nil {
		return err
	}
	t.assignCopies()
	return t.doubts()
}

// decideBySwarm keeps what a path is in the swarm: a volume, or a path of the nodes.
func (t *translator) decideBySwarm(p *hostPath) {
	p.volume = t.existingVolume(p.Name)
	bound := slices.IndexFunc(p.uses, func(u use) bool {
		// A deploy from another folder or computer has another source for the same path of the project.
		return u.current.Type == mount.TypeBind && (path.Clean(u.current.Source) == p.nodePath || p.OfProject() &&
			len(t.NodesWith[p.nodePath]) == 0 && strings.HasSuffix(u.current.Source, path.Join("/", strings.TrimPrefix(p.Name, "~"))))
	})
	if bound >= 0 {
		p.nodePath = path.Clean(p.uses[bound].current.Source)
		p.brokenBind = !p.chosen && p.OfProject() && t.nowhere(p) && (p.volume.name != "" || bundle.Shipped(t.formerMount(p.uses[bound])))
	}
	if p.brokenBind { // as after `docker stack deploy` of the same file
		bound = -1
		for i, u := range p.uses {
			p.uses[i] = t.useOf(p, u.service, u.Mount)
		}
	}
	switch {
	case p.chosen:
	case bound >= 0:
		if p.Mode = compose.OnNode; p.OfProject() && (t.nowhere(p) || p.nodePath != filepath.ToSlash(p.Source)) {
			t.warn("%s is not uploaded, because service %s already mounts %s of its node: x-skep.paths can change that",
				p.Name, p.uses[bound].service.Name, p.nodePath)
		}
	case p.volume.name != "" && p.volume.subpath == "", slices.ContainsFunc(p.uses, func(u use) bool { return p.volume.mountedBy(u.current) }):
		p.Mode = compose.AsVolume
	case p.OfProject() && p.uploaded():
	case len(t.NodesWith[p.nodePath]) > 0,
		!p.OfProject() && !t.nowhere(p) && p.uses[0].current.Type != mount.TypeTmpfs: // a tmpfs stands for a path that no node had
		p.Mode = compose.OnNode
	default:
		for _, outer := range t.paths {
			if rel := below(outer.Source, p.Source); rel != "" && outer.OfProject() && outer.Mode == compose.OnNode {
				p.Mode, p.nodePath = compose.OnNode, path.Join(outer.nodePath, rel)
			}
		}
	}
}

// nowhere reports whether it is known that no node has a path.
func (t *translator) nowhere(p *hostPath) bool {
	return !t.Limited && len(t.Unasked) == 0 && len(t.NodesWith[p.nodePath]) == 0
}

// decideByContent surveys a path that is not the nodes', and decides on it if neither the files nor the swarm have.
func (t *translator) decideByContent(p *hostPath) (err error) {
	if p.Mode == compose.OnNode {
		return nil
	}
	skip, inner := []string{".git"}, t.inside(p)
	for _, other := range inner {
		skip = append(skip, below(p.Source, other.Source))
	}
	for _, rel := range p.uses[0].hidden() {
		if !slices.ContainsFunc(p.uses, func(u use) bool { return !slices.Contains(u.hidden(), rel) }) {
			skip = append(skip, rel)
		}
	}
	p.skip = skip
	if p.content, err = t.Computer.Survey(p.Path, skip); err != nil {
		return err
	} else if err := t.skipLocalDatabases(p); err != nil {
		return err
	}
	if p.Mode == compose.AsFiles && p.content.Kind == survey.Missing {
		return errs.NotFoundf("it does not exist %s", t.origin())
	}
	empty := func(v skepapi.NodeVolume) bool { return v.Name == p.volume.name && v.Empty && v.Kept }
	if c := p.content; p.Mode == compose.AsVolume && !p.chosen && c.Files > 0 && p.database()+c.Unreadable == "" && slices.ContainsFunc(t.Volumes, empty) {
		p.Mode, p.doubt = "", "it has files "+t.origin()+", and its volume "+p.volume.name+" is empty"
		return nil
	} else if p.Mode != "" {
		return nil
	}
	if p.Mode, p.doubt = classify(p, inner); p.Mode == "" && t.Cloned && !p.OfProject() {
		p.doubt = "no node has it" // the job's container is no computer of the user
	}
	for _, u := range p.uses {
		switch {
		case p.Mode == "" || p.Mode == compose.OnNode:
		case u.current.Type == mount.TypeBind && !u.current.ReadOnly && p.content.Kind != survey.File:
			p.Mode, p.doubt = "", fmt.Sprintf("service %s has %s of its node there so far, which may hold data", u.service.Name, u.current.Source)
		case bundle.Shipped(u.current) && (p.isVolume() || p.content.Kind == survey.Missing):
			p.Mode, p.doubt = "", "it was uploaded so far, and is now missing, empty or ignored by git; build or copy its files if they belong there"
		case p.isVolume() && len(t.Unasked) > 0:
			t.warn("%s becomes a new volume. If %s has data in %s, that is not used", p.Name, strings.Join(t.Unasked, " or "), p.nodePath)
		}
	}
	return nil
}

// doubts returns an error that asks the user to choose for the unclear paths, or nil.
func (t *translator) doubts() error {
	var reasons, choices strings.Builder
	for _, p := range t.paths {
		if p.Mode == "" {
			fmt.Fprintf(&reasons, "  %s (service %s): %s\n", p.Name, p.uses[0].service.Name, p.doubt)
			fmt.Fprintf(&choices, "    %q: CHOICE\n", p.Name)
		}
	}
	if reasons.Len() == 0 {
		return nil
	}
	return errs.Invalidf(`nothing was changed, because it is unclear what these paths should be in the swarm:
%s
To choose, add this to the Compose file or its override file:

x-skep:
  paths:
%s
  volume  data: a volume that starts empty
  seed    data: a volume that starts with a copy of the files; stop the programs that write to them first
  files   configuration or code: uploaded at each change; what a task writes there is lost
  node    the same absolute path on the node of the task`, &reasons, &choices)
}
