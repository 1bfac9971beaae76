package seal

import (
	"context"
	"regexp"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Registry returns the digest of an image that a sealed stack can pull. auth has the credentials in the format of the
// API's header.
type Registry func(ctx context.Context, rights nodeapi.ImageRights, ref, auth string) (digest string, err error)

// ImageRights returns the rights of a sealed stack.
func ImageRights(v store.View, s *cluster.Stack) nodeapi.ImageRights {
	r := nodeapi.ImageRights{Stack: s.Name, Admitted: s.Images, Registries: s.Seal.Registries, Listed: []string{imageref.Key(cluster.ShippedImage)}}
	for _, ref := range s.Seal.Images {
		r.Listed = append(r.Listed, imageref.Key(ref))
	}
	for _, n := range v.Nodes() {
		r.Nodes = append(r.Nodes, cluster.SortedAddrs(n.KnownAddrs())...)
		if d := n.Description; d != nil && !slices.Contains(r.Architectures, d.Platform.Architecture) {
			r.Architectures = append(r.Architectures, d.Platform.Architecture)
		}
	}
	return r
}

// maxImages is the length of Stack.Images. It leaves room for ten revisions in which all services have other images.
const maxImages = 12 * maxServices

var digests = regexp.MustCompile(`sha256:[0-9a-f]{64}`)

// AddImage returns the write that lets a sealed stack run an image, or none if it may already.
func AddImage(v store.View, s *cluster.Stack, digest string) []store.Change {
	if slices.Contains(s.Images, digest) {
		return nil
	}

	n := *s
	n.Images = WithImage(v, s, digest)

	return []store.Change{store.Stacks.Update(&n)}
}

// WithImage returns Stack.Images with an image. If the list is full, the oldest image that neither a service nor a revision
// has is dropped, or else the oldest that no service has.
func WithImage(v store.View, s *cluster.Stack, key string) []string {
	if slices.Contains(s.Images, key) {
		return s.Images
	}

	images := slices.Clone(s.Images)
	if len(images) >= maxImages {
		ofServices, ofRevisions := usedImages(v, s)
		images = dropOldest(images, func(key string) bool { return !ofServices[key] && !ofRevisions[key] })
		images = dropOldest(images, func(key string) bool { return !ofServices[key] })
	}

	return append(images, key)
}

// dropOldest removes unused images until there is room for one more.
func dropOldest(images []string, unused func(string) bool) []string {
	excess := len(images) + 1 - maxImages
	return slices.DeleteFunc(images, func(key string) bool {
		if excess <= 0 || !unused(key) {
			return false
		}
		excess--
		return true
	})
}

// usedImages returns the images in the specs of a stack's services, and the digests in its revisions.
func usedImages(v store.View, s *cluster.Stack) (ofServices, ofRevisions map[string]bool) {
	ofServices, ofRevisions = map[string]bool{}, map[string]bool{}
	for _, svc := range v.Services() {
		if record := v.SealedStackOf(svc); record == nil || record.Name != s.Name {
			continue
		}
		for _, spec := range svc.Specs() {
			if c := spec.TaskTemplate.ContainerSpec; c != nil {
				ofServices[imageref.Key(c.Image)] = true
			}
		}
	}
	for _, c := range store.Configs.List(v) {
		if stack, _ := cluster.StackOfRevision(c.Spec.Name); stack == s.Name {
			for _, digest := range digests.FindAll(c.Spec.Data, -1) {
				ofRevisions[string(digest)] = true
			}
		}
	}
	return ofServices, ofRevisions
}
