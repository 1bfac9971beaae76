package translate

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/survey"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// volume is where the data of a path is.
type volume struct {
	name    string
	folder  string // the compose.Path.Name that the whole volume stands for
	subpath string
	isNew   bool
}

// mountedBy reports whether a mount shows the data.
func (v volume) mountedBy(m mount.Mount) bool {
	return m.Source == v.name && folderOf(m) != "" && (m.VolumeOptions.Subpath == v.subpath || v.subpath == "" && m.VolumeOptions.Subpath == cluster.SingleFile)
}

// folderOf returns the path of the project that the volume of a mount stands for, or "".
func folderOf(m mount.Mount) string {
	return cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Labels[cluster.LabelFolder]
}

// existingVolume returns the volume that stands for a path or for the nearest folder around it. It returns the zero
// value if there is none. The services' mounts come first, since a renamed volume keeps its label.
func (t *translator) existingVolume(name string) (best volume) {
	consider := func(source, folder string) {
		if rel := below(folder, name); folder != "" && (rel != "" || folder == name) && len(folder) > len(best.folder) {
			best = volume{name: source, folder: folder, subpath: rel}
		}
	}
	for _, s := range t.Services {
		for _, m := range cluster.MountsOf(&s.Spec) {
			if slices.Contains(t.volumeNames(folderOf(m)), m.Source) {
				consider(m.Source, folderOf(m))
			}
		}
	}
	for _, v := range t.Volumes {
		// A copy that a restore has set aside has the label too, under another name.
		if folder := v.Labels[cluster.LabelFolder]; slices.Contains(t.volumeNames(folder), v.Name) {
			consider(v.Name, folder)
		}
	}
	return best
}

var notInNames = regexp.MustCompile(`[^a-zA-Z0-9_]+`)

// volumeNames returns the name for the volume of a path, and the one to take if that is in use.
func (t *translator) volumeNames(folder string) []string {
	words := cmp.Or(strings.Trim(notInNames.ReplaceAllString(folder, "-"), "-"), "project")
	name := compose.Scoped(t.stack.Name, words[:min(len(words), 64)])
	return []string{name, fmt.Sprintf("%s-%.3x", name, sha256.Sum256([]byte(folder)))}
}

// assignVolumes gives each path with data its volume. A folder inside a volume is a subpath of it.
func (t *translator) assignVolumes() error {
	taken := map[string]bool{}
	for _, s := range t.stack.Services {
		for _, m := range cluster.NamedVolumes(&s.Spec) {
			taken[m.Source] = true
		}
	}
	for _, p := range t.paths {
		if p.isVolume() && taken[p.volume.name] {
			return errs.Conflictf("the volume %s has the data of %s, and the files also declare a volume of that name: rename that one",
				p.volume.name, p.volume.folder)
		}
	}
	for _, p := range t.paths {
		taken[p.volume.name] = true
	}
	for i, p := range t.paths {
		for _, outer := range slices.Backward(t.paths[:i]) {
			if rel := below(outer.Source, p.Source); rel != "" {
				p.inherit(outer, rel)
				break
			}
		}
		if p.content.Kind == survey.File && p.volume.subpath != "" { // a file needs a volume of its own
			p.volume = volume{}
		}
		if !p.isVolume() || p.volume.name != "" {
			continue
		}
		names := t.volumeNames(p.Name)
		if taken[names[0]] {
			names = names[1:]
		}
		isNew := !slices.ContainsFunc(t.Volumes, func(v skepapi.NodeVolume) bool { return v.Name == names[0] })
		p.volume, taken[names[0]] = volume{name: names[0], folder: p.Name, isNew: isNew}, true
	}
	return nil
}

// inherit makes a folder part of the volume around it, unless it has files to upload or a volume of its own. Inside a
// seeded volume it gets its own, since a volume is only filled while it is empty.
func (p *hostPath) inherit(outer *hostPath, rel string) {
	if !outer.isVolume() || p.content.Kind == survey.File || p.Mode == compose.OnNode {
		return
	}
	if !p.chosen && (p.content.Files == 0 || p.isVolume() && outer.Mode == compose.AsSeed && outer.chosen || p.Mode == "" && outer.chosen) {
		p.Mode = outer.Mode
	}
	if p.isVolume() && p.volume.name == "" && outer.Mode == compose.AsVolume {
		p.volume = outer.volume
		p.volume.subpath = path.Join(outer.volume.subpath, rel)
	}
}
