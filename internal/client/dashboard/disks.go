package dashboard

import (
	"context"
	"net/url"
	"time"

	"github.com/skep-dev/skep/internal/skepapi"
)

const disksEvery = time.Minute

// disk is the disk of a node.
type disk struct{ skepapi.NodeDisk }

// Used returns the bytes that are taken.
func (d disk) Used() int64 { return d.Size - d.Free }

// diskList has the disks by the ids of their nodes.
type diskList struct {
	ByNode map[string]*disk
	Err    string // why they are not known
}

// disks returns the last known disks. It does not wait for the nodes. If details is set, it also asks what takes up
// the space, for which they read all their volumes.
func disks(s *source, details bool) diskList {
	query := url.Values{}
	if details {
		query.Set("details", "1")
	}
	return cachedInBackground(s, "disks "+query.Encode(), disksEvery, func(ctx context.Context) (list diskList, _ error) {
		if !s.can(ctx).ReadSwarm {
			return list, nil
		}
		var all []*disk
		if err := s.get(ctx, "/skep/disks", query, &all); err != nil {
			list.Err = message(err)
		}
		list.ByNode = map[string]*disk{}
		for _, d := range all {
			list.ByNode[d.NodeID] = d
		}
		return list, nil
	})
}
