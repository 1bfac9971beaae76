package image

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Sealed is a Store as a sealed stack may use it.
type Sealed struct {
	Store  *Store
	Rights nodeapi.ImageRights
}

const (
	proofTime    = 20 * time.Second
	maxDocuments = 32 // indexes and manifests that are read of one image
	maxProofs    = 4096
)

// proofCache has a key for each image whose manifests a sealed stack has lately fetched, as proof that it may read them.
// The cache saves fetching them again: Docker Hub counts each GET of a manifest as a pull, but no HEAD.
type proofCache struct {
	mu   sync.Mutex
	keys []digest.Digest // oldest first
}

func (c *proofCache) has(key digest.Digest) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Contains(c.keys, key)
}

func (c *proofCache) add(key digest.Digest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.keys = append(c.keys, key); len(c.keys) > maxProofs {
		c.keys = c.keys[1:]
	}
}

// Prove returns the digest of an image in its registry. Unless the stack has that digest already, the registry must also
// send the manifests and configurations for the swarm's nodes: a client's own registry could name those of another
// stack, which nodes would then find in their stores.
func (x Sealed) Prove(ctx context.Context, ref string, auth *registry.AuthConfig) (digest.Digest, error) {
	return x.prove(ctx, ref, auth, x.nodePlatforms())
}

func (x Sealed) nodePlatforms() []ocispec.Platform {
	all := []ocispec.Platform{platforms.DefaultSpec()}
	for _, arch := range x.Rights.Architectures {
		all = append(all, ocispec.Platform{OS: "linux", Architecture: arch})
	}
	return all
}

func (x Sealed) prove(ctx context.Context, ref string, auth *registry.AuthConfig, wanted []ocispec.Platform) (digest.Digest, error) {
	named, err := reference.ParseDockerRef(ref)
	if err != nil {
		return "", errs.Invalidf("%v", err)
	}
	if slices.Contains(x.Store.bundled, reference.FamiliarName(named)+":latest") {
		return "", errs.Deniedf("%s comes with skep, not from a registry", reference.FamiliarName(named))
	}
	limited, cancel := context.WithTimeout(ForSealed(ctx, x.Rights), proofTime)
	defer cancel()
	r := x.Store.resolver(limited, auth, nil)
	full, desc, err := r.Resolve(limited, named.String())
	// The key has the repository, so that a later stack of the same name gains nothing from a registry of its own.
	key := digest.FromString(fmt.Sprintf("%q %q %q %q", x.Rights.Stack, named.Name(), desc.Digest, wanted))
	if err == nil && !slices.Contains(x.Rights.Admitted, desc.Digest.String()) && !x.Store.proofs.has(key) {
		var f remotes.Fetcher
		if f, err = r.Fetcher(limited, full); err == nil {
			err = fetchDocuments(limited, f, desc, wanted)
		}
		if err == nil {
			x.Store.proofs.add(key)
		}
	}
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return "", errs.Unavailablef("%s has not answered within %v", reference.Domain(named), proofTime)
	} else if err != nil {
		return "", registryError(err, named)
	}
	return desc.Digest, nil
}

// fetchDocuments reads and verifies all of an image but its layers, as far as hosts with the wanted platforms could use it.
func fetchDocuments(ctx context.Context, f remotes.Fetcher, root ocispec.Descriptor, wanted []ocispec.Platform) error {
	usable := func(m ocispec.Descriptor) bool {
		return m.Platform == nil || slices.ContainsFunc(wanted, func(p ocispec.Platform) bool { return platforms.Only(p).Match(*m.Platform) })
	}
	for todo, n := []ocispec.Descriptor{root}, 0; len(todo) > 0; todo, n = todo[1:], n+1 {
		desc := todo[0]
		var doc document
		if n == maxDocuments || !images.IsIndexType(desc.MediaType) && !images.IsManifestType(desc.MediaType) {
			return errs.Invalidf("%.100s is not an image, or has too many manifests", root.Digest)
		} else if err := fetchJSON(ctx, f, desc, &doc); err != nil {
			return err
		}
		// Both fields are followed, since the digest does not cover the media type.
		if doc.Config.Digest != "" {
			if err := fetchJSON(ctx, f, doc.Config, &struct{}{}); err != nil {
				return err
			}
		}
		children := slices.DeleteFunc(doc.Manifests, func(m ocispec.Descriptor) bool { return !usable(m) })
		if len(children) == 0 && doc.Config.Digest == "" {
			return errs.NotFoundf("%s", noPlatform)
		}
		todo = append(todo, children...)
	}
	return nil
}

// Base returns the digest and the configuration of a base image, and leaves its content in the store. An image of this host
// counts only if the stack may run it. pull prefers the registry even then.
func (x Sealed) Base(ctx context.Context, ref string, platform ocispec.Platform, auth *registry.AuthConfig, pull bool) (digest.Digest, []byte, error) {
	ctx = x.Store.withNamespace(ctx)
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return "", nil, errs.Invalidf("%v", err)
	}
	if !slices.ContainsFunc(x.nodePlatforms(), func(p ocispec.Platform) bool { return platforms.Only(p).Match(platform) }) {
		x.Rights.Admitted = nil // their parts for this platform were not proven
	}
	_, id, pinned := strings.Cut(ref, "@")
	if x.Rights.Allows(ref) && (!pull || pinned || imageref.IsShipped(ref)) {
		if !pinned {
			id = ref
		}
		if d, config, err := x.local(ctx, id, platform); !errdefs.IsNotFound(err) {
			return d, config, err
		} else if !pinned && slices.Contains(x.Rights.Listed, imageref.Key(ref)) { // a registry may have another image of that name
			return "", nil, errs.NotFoundf("the seal allows the nodes' own image %s, which this node does not have: "+
				"an admin must load it here, unless you deploy by hand and choose another node with --build-node", ref)
		}
	}
	d, err := x.prove(ctx, ref, auth, []ocispec.Platform{platform})
	// BuildKit asks for the full name.
	short := reference.FamiliarString(named)
	if err != nil && !pinned && !strings.Contains(short, "/") { // the hint does not say whether a node has the image
		return "", nil, fmt.Errorf("%w. If it was loaded or built on the nodes, an admin must allow it: skep stack seal %s --image %s",
			err, x.Rights.Stack, short)
	} else if err != nil {
		return "", nil, err
	}
	if err := x.Store.Pull(ForSealed(ForSwarm(KeepLocal(ctx)), x.Rights), named.Name()+"@"+d.String(), &platform, auth, nil); err != nil {
		return "", nil, err
	}
	return x.local(ctx, d.String(), platform)
}

// local is Base for an image of this host.
func (x Sealed) local(ctx context.Context, ref string, platform ocispec.Platform) (digest.Digest, []byte, error) {
	f, err := x.Store.index.find(ctx, ref)
	if err != nil {
		return "", nil, err
	}
	p := pick(f.parts, platforms.Only(platform))
	if p == nil || !p.complete {
		return "", nil, notProvided(ref, platform)
	}
	config, err := content.ReadBlob(ctx, x.Store.client.ContentStore(), p.manifest.Config)
	return f.id, config, err
}
