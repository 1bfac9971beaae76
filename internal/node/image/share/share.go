// Package share moves images between the nodes of a swarm, so that services need no registry. The leader says where to
// fetch an image and who may; see package manager/images. The bytes go from node to node, as HTTP over the swarm's TLS.
package share

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"slices"
	"time"

	"github.com/containerd/platforms"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// askTime limits a question to the leader, including an election and the leader's questions to other nodes.
const askTime = 10 * time.Second

// Config configures a Service.
type Config struct {
	Images *image.Store
	// Ask sends a question to the leader. Outside of a swarm the answer is zero.
	Ask func(context.Context, nodeapi.ImageQuery) (nodeapi.ImageAnswer, error)
	// Dial connects to the routes of another node.
	Dial func(ctx context.Context, nodeID, addr string) (net.Conn, error)
	// MakeRoom calls a function that fetches an image, and frees the disk space that it needs.
	MakeRoom func(ctx context.Context, fetch func() error) error
	Log      *slog.Logger
}

// Service is this node's part in sharing images.
type Service struct {
	Config
	exchange image.Exchange
	uploads  keylock.Keyed // held, by stack, while a limited client uploads files
	lists    fileLists
}

// New returns a Service.
func New(cfg Config) *Service { return &Service{Config: cfg, exchange: image.NewExchange(cfg.Images)} }

func (s *Service) ask(ctx context.Context, q nodeapi.ImageQuery) (nodeapi.ImageAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	return s.Ask(ctx, q)
}

// Answer answers a nodeapi.ImageRequest of the leader with those of its images that this host has. If Copy names a
// platform, Answer first fetches the image for that platform from another node.
func (s *Service) Answer(ctx context.Context, decode func(any) error, send func([]byte) error) error {
	var req nodeapi.ImageRequest
	if err := decode(&req); err != nil {
		return err
	}
	if req.Copy != "" {
		platform, err := platforms.Parse(req.Copy)
		if err != nil || len(req.Refs) != 1 {
			return errs.Invalidf("a copy needs one image and its platform")
		}
		f := fetch{Service: s, ref: req.Refs[0], platform: &platform}
		if err := s.MakeRoom(ctx, func() error { return f.fromPeers(image.ForSwarm(ctx), f.source(ctx, nil)) }); err != nil {
			return err
		}
	}
	held, err := s.held(ctx, req.Refs...)
	if err != nil {
		return err
	}
	raw, err := json.Marshal(held)
	if err != nil {
		return err
	}
	return send(raw)
}

// held returns those of the images in refs that this host has.
func (s *Service) held(ctx context.Context, refs ...string) (list []nodeapi.HeldImage, err error) {
	all, err := s.exchange.Holdings(ctx, refs)
	for _, h := range all {
		held := nodeapi.HeldImage{
			Ref: h.Ref, Digest: h.Target.Digest.String(), MediaType: h.Target.MediaType, Size: h.Target.Size,
			Platforms: h.Platforms, Local: h.Local,
		}
		if !h.Tagged.IsZero() {
			held.Tagged = h.Tagged.UnixNano()
		}
		list = append(list, held)
	}
	return list, err
}

// Needed implements image.Config.Needed.
func (s *Service) Needed(ctx context.Context, refs []string) (needed []string, err error) {
	for chunk := range slices.Chunk(refs, nodeapi.MaxImageRefs) {
		answer, err := s.ask(ctx, nodeapi.ImageQuery{Op: nodeapi.ImageNeeded, Refs: chunk})
		if err != nil {
			return nil, err
		}
		needed = append(needed, answer.Refs...)
	}
	return needed, nil
}
