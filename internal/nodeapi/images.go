package nodeapi

import (
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/cluster/imageref"
)

// KindImages is the kind of the streams by which the leader sends an ImageRequest to a node.
const KindImages = "images"

// MaxImageRefs limits the references in one ImageRequest or ImageQuery.
const MaxImageRefs = 100

// ImageRequest is a request of the leader to a node. The answer is a list of HeldImage in JSON.
type ImageRequest struct {
	// Refs are the images to look for.
	Refs []string
	// Copy is a platform. If it is set, Refs has one image, which the node first fetches for it from other nodes.
	Copy string `cbor:",omitempty"`
}

// HeldImage is an image in the store of a node.
type HeldImage struct {
	Ref       string // as it was asked for
	Digest    string
	MediaType string
	Size      int64    // of the index or manifest
	Platforms []string // whose layers the node has
	// Local means that the node has neither pulled it from the repository of Ref nor pushed it there.
	Local bool
	// Tagged is when the tag was set, in Unix nanoseconds. It is 0 if Ref has a digest.
	Tagged int64
}

// ImageOp is what a node asks the leader about images.
type ImageOp string

// The questions of an ImageQuery.
const (
	ImageSource ImageOp = "source" // from which node the caller can fetch Ref for Platform, other than those in Avoid
	ImageAccess ImageOp = "access" // whether Node may fetch the image whose digest is Ref
	ImageNeeded ImageOp = "needed" // which of Refs, digests or tags, services or their rollbacks need
	ImageFind   ImageOp = "find"   // which image Ref is; for managers
)

// ImageQuery is a question of a node to the leader.
type ImageQuery struct {
	Op       ImageOp
	Ref      string   `cbor:",omitempty"`
	Platform string   `cbor:",omitempty"`
	Avoid    []string `cbor:",omitempty"`
	Node     string   `cbor:",omitempty"`
	Refs     []string `cbor:",omitempty"`
}

// ImageAnswer is the answer to an ImageQuery. If no node has the image, it is zero.
type ImageAnswer struct {
	Image  HeldImage
	Source ImagePeer
	Refs   []string `cbor:",omitempty"`
}

// ImagePeer is a node that serves images.
type ImagePeer struct{ NodeID, Hostname, Addr string }

// ImageRights says which images a sealed stack may have, and where a daemon may connect to get one for it.
type ImageRights struct {
	Stack string
	// Admitted is Stack.Images. Listed has Seal.Images and the shipped image in the same form.
	Admitted, Listed []string
	Registries       []string // see SealLists
	// Nodes and Architectures are the addresses and the architectures of the swarm's nodes.
	Nodes         []netip.Addr
	Architectures []string
}

// Allows reports whether the stack may use an image as it is found on a node.
func (r ImageRights) Allows(image string) bool {
	key := imageref.Key(image)
	return slices.Contains(r.Admitted, key) || slices.Contains(r.Listed, key)
}
