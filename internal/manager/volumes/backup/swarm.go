package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// The names of the only files in the snapshots of the state and of an image.
const (
	StateFile = "state"
	imageFile = "image.tar"
)

// backUpSwarm stores the images that no registry has, and then the state, which lists them. The state is stored even
// if an image cannot be.
func (r *run) backUpSwarm(ctx context.Context) error {
	var failure error
	v := r.Store.View()
	holders := imageHolders(v)
	for _, image := range slices.Sorted(maps.Keys(holders)) {
		if err := r.backUpImage(ctx, image, holders[image]); err != nil && failure == nil {
			failure = fmt.Errorf("image %s: %w", image, err)
		}
	}
	summary, err := r.stream(ctx, &r.b, StateFile, func(w io.Writer) error { return r.WriteState(ctx, w) })
	if err != nil {
		return err
	}
	r.b.Snapshot, r.b.Size, r.b.Added = summary.Snapshot, summary.Size, summary.Added
	return failure
}

// stream stores the output of write as the only file of a snapshot with the tags of b.
func (r *run) stream(ctx context.Context, b *cluster.Backup, file string, write func(io.Writer) error) (summary restic.Summary, err error) {
	err = r.withLockRetry(ctx, func() (err error) {
		summary, err = r.repo.BackupStream(ctx, tags(r.Store.View(), b), file, write)
		return err
	})
	return summary, err
}

// imagesOf returns the images that a service runs or mounts, without those that are embedded in skep.
func imagesOf(s *cluster.Service) []string {
	c := s.Spec.TaskTemplate.ContainerSpec
	if c == nil || cluster.IsGateway(s.Spec) {
		return nil
	}
	return slices.DeleteFunc(append(cluster.MountedImages(c.Mounts), c.Image), func(image string) bool {
		return image == "" || image == "skep/whoami" || image == "skep/whoami:latest"
	})
}

// imageInUse reports whether a service runs or mounts an image.
func imageInUse(v store.View, image string) bool {
	return slices.ContainsFunc(v.Services(), func(s *cluster.Service) bool { return slices.Contains(imagesOf(s), image) })
}

// imageHolders returns the nodes to ask for each image of the services: first those on which it has run, then the
// managers. Nodes that are not up are left out.
func imageHolders(v store.View) map[string][]*cluster.Node {
	holders := map[string][]*cluster.Node{}
	add := func(s *cluster.Service, n *cluster.Node) {
		for _, image := range imagesOf(s) {
			if n.Up() && !slices.Contains(holders[image], n) {
				holders[image] = append(holders[image], n)
			}
		}
	}
	for _, s := range v.Services() {
		for _, t := range v.TasksOf(s.ID) {
			if t.Active() && t.Status.ContainerID != "" {
				add(s, v.Node(t.NodeID))
			}
		}
	}
	for _, s := range v.Services() {
		for _, t := range v.TasksOf(s.ID) {
			add(s, v.Node(t.NodeID))
		}
		for _, n := range v.Nodes() {
			if n.Manager != nil {
				add(s, n)
			}
		}
	}
	return holders
}

// lastImage returns the newest backup of an image, or nil.
func lastImage(v store.View, target, image string) (last *cluster.Backup) {
	for _, b := range store.Backups.List(v) {
		if b.Kind == cluster.BackupImage && b.Target == target && b.Image == image && b.Snapshot != "" && (last == nil || b.Started.After(last.Started)) {
			last = b
		}
	}
	return last
}

// backUpImage stores an image of the first node that has it, unless it is from a registry or has been stored. It passes
// through the leader, since nodes do not get the password of this repository.
func (r *run) backUpImage(ctx context.Context, image string, nodes []*cluster.Node) error {
	for _, n := range nodes {
		found, err := r.Nodes.Call(ctx, n, datacall.Request{Op: datacall.Identify, Image: image}, nil, nil)
		if err != nil {
			continue
		}
		// The node reports no ImageID for an image from a registry.
		if last := lastImage(r.Store.View(), r.target.Name, image); found.ImageID == "" || last != nil && last.ImageID == datacall.Clip(found.ImageID) {
			return nil
		}
		b := &cluster.Backup{
			ID: r.NewID(), Kind: cluster.BackupImage, Target: r.target.Name, Repository: cluster.SwarmRepository, Node: n.Hostname(),
			Image: image, ImageID: datacall.Clip(found.ImageID), State: cluster.BackupDone, Requested: r.b.Requested, Started: time.Now().UTC(),
		}
		summary, err := r.stream(ctx, b, imageFile, func(w io.Writer) error {
			_, err := r.Nodes.Call(ctx, n, datacall.Request{Op: datacall.SaveImage, Image: image}, nil, w)
			return err
		})
		if b.Ended = time.Now().UTC(); err != nil { // recorded, so that a restore can say which image it lacks
			b.State, b.Err = cluster.BackupFailed, datacall.Clip(err.Error())
		} else {
			b.Snapshot, b.Size, b.Added = summary.Snapshot, summary.Size, summary.Added
		}
		return cmp.Or(err, r.edit(ctx, func(v store.View) []store.Change {
			if store.Backups.Get(v, b.ID) != nil {
				return nil
			}
			return []store.Change{store.Backups.Create(b)}
		}))
	}
	return nil // no node has it, so its service fails for that reason
}

// loadImage gives a node an image from its backup.
func (l *Loop) loadImage(ctx context.Context, repo *restic.Repo, b *cluster.Backup, n *cluster.Node) error {
	if found, err := l.Nodes.Call(ctx, n, datacall.Request{Op: datacall.Identify, Image: b.Image}, nil, nil); err == nil && found.ImageID == b.ImageID {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	in, out := io.Pipe()
	dumpErr := make(chan error, 1)
	go func() {
		err := repo.Dump(ctx, b.Snapshot, imageFile, out)
		dumpErr <- err
		out.CloseWithError(err)
	}()
	_, err := l.Nodes.Call(ctx, n, datacall.Request{Op: datacall.LoadImage}, in, nil)
	cancel()
	in.Close()
	if failure := <-dumpErr; err != nil && restic.Code(failure) != 0 {
		return failure
	}
	return err
}
