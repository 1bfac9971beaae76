package control

import (
	"path"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// checkLinks refuses an entry of the label skep.link that a node could not create, or whose file would not be kept.
func checkLinks(d *draft) {
	links, mounts := d.options().Link, cluster.MountsOf(d.spec)
	if len(links) == 0 {
		return
	}

	seen := map[string]bool{}
	for _, l := range links {
		if seen[l.Path] {
			d.add(invalid("the label %s has %s twice", labels.Link, l.Path))
		}
		seen[l.Path] = true

		if m, hidden := cluster.MountAt(mounts, l.Path); hidden {
			d.add(invalid("the label %s: %s lies in the mount at %s, and needs no link", labels.Link, l.Path, m.Target))
		}
		if m, _ := cluster.MountAt(mounts, path.Dir(l.Target)); m.Type != mount.TypeVolume {
			d.add(invalid("the label %s: %s must lie in a volume that the service mounts", labels.Link, l.Target))
		}
	}
}
