package dispatch

import (
	"context"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// imagesReply contains the answer of package images. Errors are a value, so that the caller does not try other managers.
type imagesReply struct {
	Redirect string              `cbor:",omitempty"`
	Err      *clusterport.Failed `cbor:",omitempty"`
	Answer   nodeapi.ImageAnswer
}

func (r *imagesReply) redirect() string { return r.Redirect }
func (r *imagesReply) reset()           { *r = imagesReply{} }

// AskAboutImages sends a question about images to the leader.
func (c *Client) AskAboutImages(ctx context.Context, q nodeapi.ImageQuery) (nodeapi.ImageAnswer, error) {
	rep := new(imagesReply)
	if err := c.Call(ctx, "Images", &q, rep); err != nil {
		return nodeapi.ImageAnswer{}, err
	}
	return rep.Answer, clusterport.FromWire(rep.Err)
}

// images passes the question of a node to package images.
func (s *Server) images(ctx context.Context, caller clusterport.Caller, in *nodeapi.ImageQuery) (*imagesReply, error) {
	_, leader, err := s.leadingSoon(ctx)
	if err != nil || leader != "" {
		return &imagesReply{Redirect: leader}, err
	}
	if s.Images == nil {
		return nil, errs.NotImplementedf("this manager does not share images")
	}
	answer, err := s.Images(ctx, caller.NodeID, *in)
	return &imagesReply{Answer: answer, Err: clusterport.ToWire(err)}, nil
}
