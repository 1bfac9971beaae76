package storage

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/sys/mountinfo"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
)

// setPropagation makes a bind that contains the data root, or lies below it, receive the
// host's unmounts. Otherwise it would keep the file systems of other containers mounted.
func (s *Store) setPropagation(m *record.Mount) error {
	contains := func(a, b string) bool {
		rel, err := filepath.Rel(a, b)
		return err == nil && filepath.IsLocal(rel)
	}
	if !contains(m.Source, s.DataRoot) && !contains(s.DataRoot, m.Source) {
		return nil
	}
	propagation := mount.Propagation("")
	if o := m.Spec.BindOptions; o != nil {
		propagation = o.Propagation
	}
	switch propagation {
	case "":
		m.Propagation = mount.PropagationRSlave
	case mount.PropagationRSlave, mount.PropagationRShared:
	default:
		return errs.Invalidf("invalid mount config: must use either propagation mode \"rslave\" or \"rshared\" when mount source is within the daemon root, daemon root: %q, bind mount source: %q, propagation: %q",
			s.DataRoot, m.Source, propagation)
	}
	return nil
}

// checkPropagation checks that the mount which a bind's source lies on is shared, if mounts
// below the source are to propagate into the container or out of it.
func checkPropagation(m record.Mount) error {
	var tags []string
	what := "a shared mount"
	switch m.Propagation {
	case mount.PropagationShared, mount.PropagationRShared:
		tags = []string{"shared:"}
	case mount.PropagationSlave, mount.PropagationRSlave:
		if o := m.Spec.BindOptions; o == nil || o.Propagation == "" {
			return nil // the user did not ask for it: see setPropagation
		}
		tags, what = []string{"shared:", "master:"}, "a shared or slave mount"
	default:
		return nil
	}
	source, err := filepath.EvalSymlinks(m.Source)
	if err != nil {
		return err
	}
	parents, err := mountinfo.GetMounts(mountinfo.ParentsFilter(source))
	if err != nil {
		return err
	}
	innermost := &mountinfo.Info{}
	for _, parent := range parents { // of mounts at one path, the last is on top
		if len(parent.Mountpoint) >= len(innermost.Mountpoint) {
			innermost = parent
		}
	}
	if !slices.ContainsFunc(tags, func(tag string) bool { return strings.Contains(innermost.Optional, tag) }) {
		return errs.Invalidf("path %s is mounted on %s but it is not %s", m.Source, innermost.Mountpoint, what)
	}
	return nil
}
