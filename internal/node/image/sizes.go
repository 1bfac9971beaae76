package image

import (
	"context"
	"maps"
	"sync"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/opencontainers/go-digest"
)

// sizes computes the disk usage of images. It caches the sizes of unpacked layers.
type sizes struct {
	client      *containerd.Client
	snapshotter string

	mu    sync.Mutex
	usage map[digest.Digest]int64 // by chain id: bytes of that layer alone; guarded by mu
}

// SameAsParent is a label of snapshots without changes, which builds create.
const SameAsParent = "skep.same-as-parent"

// unpackedSizes returns the size of each unpacked layer, by chain id.
func (z *sizes) unpackedSizes(ctx context.Context, p *part) map[digest.Digest]int64 {
	ids, sizes := chains(p), map[digest.Digest]int64{}
	z.mu.Lock()
	for _, id := range ids {
		if n, ok := z.usage[id]; ok {
			sizes[id] = n
		}
	}
	z.mu.Unlock()
	if len(sizes) == len(ids) {
		return sizes
	}
	// The upper layers may not be unpacked: find the highest one that is.
	for ; len(ids) > 0; ids = ids[:len(ids)-1] {
		if z.measure(ctx, ids, sizes) {
			break
		}
	}
	return sizes
}

// measure adds the sizes of the given layers. It returns false if the last one is not unpacked.
func (z *sizes) measure(ctx context.Context, ids []digest.Digest, sizes map[digest.Digest]int64) bool {
	sn, name := z.client.SnapshotService(z.snapshotter), ids[len(ids)-1].String()
	for i := len(ids) - 1; i >= 0 && name != ""; {
		info, err := sn.Stat(ctx, name)
		if err != nil {
			return false
		}
		if info.Labels[SameAsParent] == "" {
			u, err := sn.Usage(ctx, name)
			if err != nil {
				return false
			}
			sizes[ids[i]] = u.Size
			i--
		}
		name = info.Parent
	}
	z.mu.Lock()
	defer z.mu.Unlock()
	if len(z.usage) >= maxCache {
		clear(z.usage)
	}
	maps.Copy(z.usage, sizes)
	return true
}

// forget removes layers from the cache that may no longer be unpacked.
func (z *sizes) forget(ids []digest.Digest) {
	z.mu.Lock()
	defer z.mu.Unlock()
	for _, id := range ids {
		delete(z.usage, id)
	}
}

// pieces has the sizes of all content of an image, compressed and unpacked. The keys are the same
// for all images with the same content.
type pieces map[string]int64

// unpackedPrefix begins the keys of unpacked layers.
const unpackedPrefix = "unpacked "

// ofAll returns the pieces of each image, and how many images have each piece.
func (z *sizes) ofAll(ctx context.Context, all map[digest.Digest]*entry) (piecesOf map[digest.Digest]pieces, refCount map[string]int) {
	piecesOf, refCount = map[digest.Digest]pieces{}, map[string]int{}
	for id, e := range all {
		piecesOf[id] = z.pieces(ctx, e.meta)
		for name := range piecesOf[id] {
			refCount[name]++
		}
	}
	return piecesOf, refCount
}

func (z *sizes) pieces(ctx context.Context, m *meta) pieces {
	all := pieces{}
	for i := range m.parts {
		for d, n := range m.parts[i].blobs {
			all[d.String()] = n
		}
		for c, n := range z.unpackedSizes(ctx, &m.parts[i]) {
			all[unpackedPrefix+c.String()] = n
		}
	}
	return all
}

func (p pieces) size() (total int64) {
	for _, n := range p {
		total += n
	}
	return total
}
