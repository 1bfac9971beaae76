package revisions

import (
	"fmt"
	"path"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// warnOfConflicts adds a warning for each copy of shipped files in which a deploy has set files aside.
func (l *Ledger) warnOfConflicts(r *cluster.Revision) {
	for _, o := range store.LocalVolumes.List(l.View) {
		for _, c := range o.Copies {
			if c.Labels[cluster.LabelStack] != r.Stack || c.Conflict.At.Before(r.Began()) {
				continue
			}
			files, outcome := o.Target, "The project's version is in use. The application's is, also after a rollback,"
			if c.Conflict.File != cluster.SingleFile {
				files = path.Join(files, c.Conflict.File)
			}
			if c.Conflict.Files > 1 {
				files += fmt.Sprintf(" and %d more", c.Conflict.Files-1)
			}
			if c.Conflict.Database {
				outcome = "The application's database stays in use. The other version is"
			}
			warn(r, fmt.Sprintf("both this deploy and the application have changed %s. %s in the folder %s of the volume %s on node %s",
				files, outcome, c.Conflict.Dir, o.Name, c.Hostname))
		}
	}
}
