package mirror

import (
	"context"
	"fmt"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// Promise promises the node source that no automatic recovery starts from its standby of a volume for
// cluster.PromiseTime. It reports false if one may have started.
func (s *Store) Promise(name, source string) (promised bool) {
	_ = s.view(func(all map[string]record) error { // without the records, nothing is promised
		if r := all[name]; r.Source == source && !r.Claimed {
			r.promised, promised = time.Now(), true
			all[name] = r
		}
		return nil
	})

	return promised
}

// Claim makes standbys ready for a recovery, and makes no further promises about them. An automatic recovery is refused
// while an earlier promise lasts.
func (s *Store) Claim(ctx context.Context, standbys []datacall.Standby, automatic bool) error {
	unlock, err := s.volumes.LockAll(ctx, Names(standbys))
	if err != nil {
		return err
	}
	defer unlock()

	if _, err := s.applyJournals(ctx, Names(standbys)); err != nil {
		return err
	}

	return s.edit(func(all map[string]record) error {
		for _, x := range standbys {
			r := all[x.Name]
			if r.Snapshot == "" || r.Copy != x.Copy {
				return outdated(x.Name)
			}
			if automatic && time.Since(r.promised) < cluster.PromiseTime {
				return fmt.Errorf("the node of volume %s may still run its task, since it has lately reached this one", x.Name)
			}

			r.Claimed = true
			all[x.Name] = r
		}
		return nil
	})
}
