package translate

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/bundle"
	"github.com/skep-dev/skep/internal/client/stack/compose/survey"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// uploaded reports whether a service has the path as an upload now.
func (p *hostPath) uploaded() bool {
	return slices.ContainsFunc(p.uses, func(u use) bool { return bundle.Shipped(u.current) })
}

// keepsWrites reports whether what tasks write to an uploaded path is kept, in a volume that its services share. That
// volume is the path's copy, and a key names it; see cluster.LabelCopy. A path that x-skep.paths declares as files has none,
// and neither has one that does not exist, since nothing of it is uploaded.
func (p *hostPath) keepsWrites() bool {
	return p.Mode == compose.AsFiles && !p.chosen && p.writable() && p.content.Kind != survey.Missing
}

// maxLocalDatabases bounds the surveys of one path.
const maxLocalDatabases = 16

// skipLocalDatabases adds to p.skip the SQLite databases that have appeared in a writable folder on this computer since its
// first upload, because the swarm has its own. A survey ends at the first database, so it is repeated after each one.
func (t *translator) skipLocalDatabases(p *hostPath) (err error) {
	for range maxLocalDatabases {
		file := p.content.Database
		if p.chosen || !p.writable() || !p.uploaded() || p.content.Kind != survey.Folder || !p.content.SQLite || file == "" {
			break
		}
		t.warn("%s/%s is a database of this computer, and is not uploaded", p.Name, filepath.ToSlash(file))
		for _, suffix := range []string{"", "-wal", "-shm", "-journal"} {
			p.skip = append(p.skip, filepath.ToSlash(file)+suffix)
		}
		if p.content, err = t.Computer.Survey(p.Path, p.skip); err != nil {
			return err
		}
	}
	return nil
}

// assignCopies sets copyKey for each path that keeps writes. It tries the sources of keys in order of preference, so
// that a path keeps the copy that its mounts have.
func (t *translator) assignCopies() {
	taken := map[string]bool{}
	for _, choose := range []func(*hostPath) []string{t.presentCopies, t.namedCopy, t.leftoverCopies, t.newCopies} {
		for _, p := range t.paths {
			if !p.keepsWrites() || p.copyKey != "" {
				continue
			}
			keys := slices.DeleteFunc(choose(p), func(key string) bool { return key == "" || taken[key] })
			if len(keys) > 0 {
				p.copyKey = keys[max(0, slices.IndexFunc(keys, t.isWritten))] // the first with data, or else the first
				taken[p.copyKey] = true
			}
		}
	}
}

// isWritten reports whether a node lists a volume for the copy with a key, which it does once a task has written to it.
func (t *translator) isWritten(key string) bool {
	return slices.ContainsFunc(t.Volumes, func(v skepapi.NodeVolume) bool { return v.Name == cluster.CopyVolume(t.stack.Name, key) })
}

// presentCopies returns the keys that the mounts of a path have in the swarm, or had before their stack was removed.
func (t *translator) presentCopies(p *hostPath) (keys []string) {
	for _, u := range p.uses {
		if old := t.running(u.service); old != nil {
			labels := old.TaskTemplate.ContainerSpec.Labels
			// If a bind mount has replaced the upload, only the last revision still has the label of the copy.
			if d := t.deployed(u.service).Spec.TaskTemplate.ContainerSpec; p.brokenBind && d != nil {
				labels = d.Labels
			}
			keys = append(keys, cluster.CopyKey(old.Name, labels, u.current))
		} else if key := cluster.DefaultCopy(t.stack.Name, u.service.Spec.Name, u.Target); t.isWritten(key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// namedCopy returns those keys of newCopies whose copies a task has already written to.
func (t *translator) namedCopy(p *hostPath) []string {
	return slices.DeleteFunc(t.newCopies(p), func(key string) bool { return !t.isWritten(key) })
}

// leftoverCopies returns the keys of existing copies that were mounted at the target where a new service mounts p. It
// skips the copies of other services in the files. The keys may stem from a former name of the path.
func (t *translator) leftoverCopies(p *hostPath) (keys []string) {
	for _, v := range t.Volumes {
		key, ok := cluster.KeyOfCopy(t.stack.Name, v.Name)
		if ok && v.Labels[compose.LabelStack] == t.stack.Name && slices.ContainsFunc(p.uses, func(u use) bool {
			renamed := !slices.ContainsFunc(t.stack.Services, func(s compose.Service) bool { return slices.Contains(v.Services, s.Spec.Name) })
			return t.running(u.service) == nil && path.Clean(u.Target) == v.Target && (renamed || slices.Contains(v.Services, u.service.Spec.Name))
		}) {
			keys = append(keys, key)
		}
	}
	return keys
}

// newCopies returns two keys for the copy of a path: one from its name, and the same with a hash, in case another path has
// taken the first.
func (t *translator) newCopies(p *hostPath) []string {
	words := strings.Trim(strings.ReplaceAll(strings.TrimPrefix(t.volumeNames(p.Name)[0], t.stack.Name), "_", "-"), "-")
	if words == "" {
		words = "project"
	}
	return []string{words, fmt.Sprintf("%s-%.3x", words, sha256.Sum256([]byte(p.Name)))}
}

// labelCopy says in the labels of a service which copy a mount of an uploaded path has, unless that is the default.
func (t *translator) labelCopy(p *hostPath, u use) {
	key, c := p.copyKey, u.service.Spec.TaskTemplate.ContainerSpec
	defaultKey := "" // a read-only mount has no copy by default
	if !u.ReadOnly {
		defaultKey = cluster.DefaultCopy(t.stack.Name, u.service.Spec.Name, u.Target)
	}
	switch key {
	case defaultKey:
		return
	case "":
		key = cluster.NoCopy
	}
	c.Labels = maps.Collect(maps.All(c.Labels)) // a clone that is never nil
	c.Labels[cluster.CopyLabel(u.Target)] = key
}

// shareCopy reports whether two services have the same copy.
func shareCopy(a, b *swarm.ServiceSpec) bool {
	return slices.ContainsFunc(cluster.Copies(a), func(m mount.Mount) bool {
		return slices.ContainsFunc(cluster.Copies(b), func(other mount.Mount) bool { return other.Source == m.Source })
	})
}
