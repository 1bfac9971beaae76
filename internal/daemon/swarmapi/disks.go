package swarmapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// Limits of the questions to nodes about their disks.
const (
	diskTime        = 5 * time.Second
	diskDetailsTime = time.Minute
	maxNodesAsked   = 64 // at the same time, also for their figures
)

// swarmDisks implements httpapi.Disks while node is a manager.
type swarmDisks struct{ node *membership.Node }

// Disks returns the disks of all nodes, sorted by host name.
func (s swarmDisks) Disks(ctx context.Context, q nodeapi.DiskQuery) ([]skepapi.NodeDisk, error) {
	c, err := awaitManager(s.node)
	if err != nil {
		return nil, err
	}
	timeout := diskTime
	if q.Details {
		timeout = diskDetailsTime
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	nodes := c.Store.View().Nodes()
	all := make([]skepapi.NodeDisk, len(nodes))
	var group errgroup.Group
	group.SetLimit(maxNodesAsked)
	for i, n := range nodes {
		group.Go(func() error {
			d, err := s.ask(ctx, n, q)
			if err != nil {
				d = skepapi.NodeDisk{Err: fmt.Sprintf("%.300s", err)}
			}
			d.NodeID, d.Hostname, d.DiskState = n.ID, n.Hostname(), n.Disk
			all[i] = d
			return nil
		})
	}
	_ = group.Wait() // no goroutine returns an error
	slices.SortStableFunc(all, func(a, b skepapi.NodeDisk) int { return cmp.Compare(a.Hostname, b.Hostname) })
	return all, nil
}

// ask returns the sizes that a node reports.
func (s swarmDisks) ask(ctx context.Context, n *cluster.Node, q nodeapi.DiskQuery) (d skepapi.NodeDisk, err error) {
	if n.Down() {
		return d, errors.New("it is down")
	}
	raw, err := opener(s).Ask(ctx, n.ID, nodeapi.KindDisk, q)
	switch {
	case err != nil && ctx.Err() != nil:
		return d, errors.New("it does not answer in time")
	case err != nil:
		return d, err
	}
	err = json.Unmarshal(raw, &d)
	return skepapi.NodeDisk{Size: d.Size, Free: d.Free, Details: d.Details, Exists: d.Exists}, err
}
