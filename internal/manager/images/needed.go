package images

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// needs lists the images that the swarm must be able to start. It is safe for concurrent use.
type needs struct {
	mu        sync.Mutex
	revisions map[string][]string // the images of each revision, by the id of its config, whose data never changes
}

// list returns the images of all services, of their previous and next specs, and of the revisions of stacks, sorted.
func (n *needs) list(v store.View) []string {
	all := map[string]bool{}
	add := func(refs []string) {
		for _, ref := range refs {
			all[ref] = true
		}
	}
	for _, s := range v.Services() {
		add(imageref.Of(s.Spec))
		add(imageref.Of(s.Previous))
		if s.Hook.Before() {
			add(imageref.Of(s.Hook.Next))
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	current := map[string][]string{}
	for _, c := range store.Configs.List(v) {
		if c.Spec.Labels[labels.StackRevision] == "" {
			continue
		}
		refs, known := n.revisions[c.ID]
		if !known {
			refs = revisionImages(c)
		}
		current[c.ID] = refs
		add(refs)
	}
	n.revisions = current
	return slices.Sorted(maps.Keys(all))
}

// revisionImages returns the images in the content of a revision.
func revisionImages(c *cluster.Config) (refs []string) {
	content, err := revision.Parse(swarm.Config{ID: c.ID, Spec: *c.Spec})
	if err != nil { // a config that is no revision needs no images
		return nil
	}

	for _, s := range content.Stack.Services {
		refs = append(refs, imageref.Of(&s.Spec)...)
	}

	return refs
}

// among returns those of the asked digests and tags that are needed.
func (n *needs) among(v store.View, asked []string) []string {
	needed := map[string]bool{}
	for _, ref := range n.list(v) {
		needed[ref], needed[digestOf(ref)] = true, true
	}
	return slices.DeleteFunc(slices.Clone(asked), func(ref string) bool { return ref == "" || !needed[ref] })
}

// digestOf returns the digest in a reference, or "".
func digestOf(ref string) string {
	_, digest, _ := strings.Cut(ref, "@")
	return digest
}

// usesImage reports whether a node has a task that needs an image, or that runs elsewhere and is about to follow its data
// to the node.
func usesImage(v store.View, nodeID, ref string) bool {
	for _, t := range v.TasksOn(nodeID) {
		if of := v.SpecOf(t.ServiceID, t.SpecVersion); t.Active() && of != nil && slices.Contains(imageref.Of(of.Spec), ref) {
			return true
		}
	}
	return slices.ContainsFunc(store.Transfers.List(v), func(t *cluster.Transfer) bool {
		return t.To == nodeID && !t.Ended() && slices.ContainsFunc(t.Services, func(id string) bool {
			s := v.Service(id)
			return s != nil && slices.Contains(imageref.Of(s.Spec), ref)
		})
	})
}
