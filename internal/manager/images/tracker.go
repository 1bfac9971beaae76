// Package images is the leader's part in sharing images between nodes. It tells a node where to fetch an image, tells
// the other node whether it may send it, and has images that no registry has copied to a second node. It stores
// nothing: nodes are asked what they have when that is needed.
package images

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	surveyTime   = 3 * time.Second // for a node's list of images
	maxSurveyed  = 64              // nodes at the same time
	maxPlatforms = 64              // of an image
	treeLife     = time.Hour       // after its last use
)

// Tracker answers the questions of nodes about images. It is used on the leader.
type Tracker struct {
	Store *store.Store
	// Ask sends a request to a node and returns its answer.
	Ask    func(ctx context.Context, nodeID string, req nodeapi.ImageRequest) ([]byte, error)
	Health *health.Board
	Log    *slog.Logger

	needs   needs
	surveys singleflight.Group

	mu      sync.Mutex
	trees   map[string]*tree // by digest
	copying [2]string        // the node that takes a copy, and the image
}

// Answer answers the question of a node.
func (t *Tracker) Answer(ctx context.Context, caller string, q nodeapi.ImageQuery) (a nodeapi.ImageAnswer, err error) {
	v := t.Store.View()
	switch q.Op {
	case nodeapi.ImageSource:
		return t.source(ctx, caller, q)
	case nodeapi.ImageAccess:
		return a, t.access(v, q.Node, q.Ref)
	case nodeapi.ImageNeeded:
		a.Refs = t.needs.among(v, q.Refs)
	case nodeapi.ImageFind:
		if n := v.Node(caller); n == nil || n.Manager == nil {
			return a, errs.Deniedf("node %s is not a manager", caller)
		}
		a.Image = t.find(ctx, q.Ref)
	default:
		err = errs.NotImplementedf("unknown question about images: %q", q.Op)
	}
	return a, err
}

// find returns the image of a reference, or zero. Only managers are trusted to resolve a tag. A digest may come from
// any node, since the node that fetches the image can verify it.
func (t *Tracker) find(ctx context.Context, ref string) nodeapi.HeldImage {
	if digestOf(ref) == "" {
		return newest(t.locate(ctx, ref))
	}
	return merged(t.locate(ctx, ref))
}

// locate asks the managers for a tag, or all nodes for a digest. Concurrent calls share the answers.
func (t *Tracker) locate(ctx context.Context, ref string) holdings {
	held, _, _ := t.surveys.Do(ref, func() (any, error) {
		nodes := t.Store.View().Nodes()
		if digestOf(ref) == "" {
			nodes = slices.DeleteFunc(slices.Clone(nodes), func(n *cluster.Node) bool { return n.Manager == nil })
		}
		return t.survey(context.WithoutCancel(ctx), nodes, []string{ref}, surveyTime), nil
	})
	return held.(holdings)
}

// survey asks nodes which of the images they have. Nodes that do not answer in time are left out.
func (t *Tracker) survey(ctx context.Context, nodes []*cluster.Node, refs []string, timeout time.Duration) holdings {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var (
		mu   sync.Mutex
		asks errgroup.Group
	)
	held := holdings{}
	asks.SetLimit(maxSurveyed)
	for _, n := range nodes {
		if !n.Up() {
			continue
		}
		asks.Go(func() error {
			var all []nodeapi.HeldImage
			for chunk := range slices.Chunk(refs, nodeapi.MaxImageRefs) {
				list, err := t.ask(ctx, n.ID, nodeapi.ImageRequest{Refs: chunk})
				if err != nil {
					t.Log.Debug("node does not list its images", "node", n.ID, "err", err)
					return nil
				}
				all = append(all, list...)
			}
			mu.Lock()
			defer mu.Unlock()
			held[n.ID] = all
			return nil
		})
	}
	_ = asks.Wait() // no goroutine returns an error
	return held
}

// ask returns a node's answer without the images that were not asked for.
func (t *Tracker) ask(ctx context.Context, node string, req nodeapi.ImageRequest) (list []nodeapi.HeldImage, err error) {
	raw, err := t.Ask(ctx, node, req)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(raw, &list); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(list, func(h nodeapi.HeldImage) bool {
		wanted := digestOf(h.Ref)
		return !slices.Contains(req.Refs, h.Ref) || wanted != "" && h.Digest != wanted || len(h.Platforms) > maxPlatforms
	}), nil
}

// source returns a node from which the caller can fetch an image, and permits that.
func (t *Tracker) source(ctx context.Context, caller string, q nodeapi.ImageQuery) (a nodeapi.ImageAnswer, err error) {
	if err := t.check(t.Store.View(), caller, q.Ref); err != nil {
		return a, err
	}
	pinned := q.Ref
	if digestOf(pinned) == "" {
		if a.Image = t.find(ctx, q.Ref); a.Image.Digest == "" {
			return a, nil
		}
		pinned = imageref.Full(q.Ref + "@" + a.Image.Digest)
	}
	held := t.locate(ctx, pinned)
	if a.Image.Digest == "" {
		a.Image = merged(held)
	}
	if a.Image.Digest == "" {
		return a, nil
	}
	v := t.Store.View()
	t.mu.Lock()
	defer t.mu.Unlock()
	tree := t.tree(a.Image.Digest)
	tree.update(held)
	if n := v.Node(tree.assign(caller, q, a.Image.Local, func(node string) bool { return v.Node(node).Up() })); n != nil {
		a.Source = nodeapi.ImagePeer{NodeID: n.ID, Hostname: n.Hostname(), Addr: n.Status.Addr}
		if n.Tunnel.Key != "" {
			a.Source.Addr = cluster.TunnelAddr(v.Cluster().ID, n.ID).String()
		}
	}
	return a, nil
}

// tree returns the tree of an image, and forgets old ones. The caller holds mu.
func (t *Tracker) tree(digest string) *tree {
	now := time.Now()
	maps.DeleteFunc(t.trees, func(_ string, old *tree) bool { return now.Sub(old.used) > treeLife })
	if t.trees == nil {
		t.trees = map[string]*tree{}
	}
	if t.trees[digest] == nil {
		t.trees[digest] = &tree{}
	}
	t.trees[digest].used = now
	return t.trees[digest]
}

// access returns an error unless a node has asked for an image, and still needs it.
func (t *Tracker) access(v store.View, node, digest string) error {
	ref := ""
	t.mu.Lock()
	if tree := t.trees[digest]; tree != nil {
		tree.used = time.Now()
		if i := slices.IndexFunc(tree.members, func(m *member) bool { return m.node == node }); i >= 0 {
			ref = tree.members[i].ref
		}
	}
	t.mu.Unlock()
	if ref == "" {
		return errs.Deniedf("node %s has no task for the image %s", node, digest)
	}
	return t.check(v, node, ref)
}

// check returns an error unless a node has a task for an image, or was told to copy it. A manager may get any image,
// since it builds on them, and compares uploads with shipped files.
func (t *Tracker) check(v store.View, node, ref string) error {
	if n := v.Node(node); n != nil && n.Manager != nil {
		return nil
	}

	t.mu.Lock()
	copies := t.copying == [2]string{node, ref}
	t.mu.Unlock()
	if copies || usesImage(v, node, ref) {
		return nil
	}
	return errs.Deniedf("node %s has no task for the image %s", node, ref)
}
