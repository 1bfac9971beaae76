package dataserver

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

func noProgress(jsonstream.Message) {}

// imageStep does a request about an image.
func (s *Server) imageStep(ctx context.Context, req datacall.Request, in io.Reader, out io.Writer) (reply datacall.Reply, err error) {
	switch req.Op {
	case datacall.Pull:
		if req.Sealed != nil {
			ctx = image.ForSealedTask(ctx, *req.Sealed)
		}
		err = s.pull(ctx, req.Image, req.Auth)
	case datacall.Identify:
		reply.ImageID, err = image.LocalID(ctx, s.Images, req.Image)
	case datacall.SaveImage:
		err = s.Images.Save(ctx, []string{s.savedName(ctx, req.Image)}, out)
	case datacall.LoadImage:
		err = s.Images.Load(ctx, in, noProgress)
	default:
		err = unknown(req.Op)
	}
	return reply, err
}

// pull pulls an image that is missing. header has the registry credentials as in the API's header, or is empty.
func (s *Server) pull(ctx context.Context, ref, header string) (err error) {
	if _, err := s.Images.Resolve(ctx, ref); !errdefs.IsNotFound(err) {
		return err
	}
	var auth *registry.AuthConfig
	if header != "" {
		if auth, err = authconfig.Decode(header); err != nil {
			return err
		}
	}
	// KeepLocal keeps the pull from replacing a tag that was built or loaded on this host.
	if err := s.Pull(image.KeepLocal(ctx), ref, auth, noProgress); err != nil { // the service may be a limited client's
		return fmt.Errorf("it lacks the image %s: %w", ref, err)
	}
	return nil
}

// savedName returns the name under which an image is saved. For NAME:TAG@DIGEST it is the tag if the tag still refers to
// that digest, and otherwise the digest, which is the image's id.
func (s *Server) savedName(ctx context.Context, ref string) string {
	tag, digest, pinned := strings.Cut(ref, "@")
	if tag = imageref.Full(tag); !pinned {
		return ref
	}
	if id, err := s.Images.ID(ctx, tag); err == nil && id == digest {
		return tag
	}
	return digest
}
