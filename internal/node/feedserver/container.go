package feedserver

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/embedded"
	"github.com/skep-dev/skep/internal/errs"
)

// Image is the name of the gateway's image.
const Image = cluster.GatewayImage + ":latest"

// CABundles returns the files in which distributions keep the CAs that they trust. Go reads the first one that exists.
func CABundles() []string {
	return []string{
		"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem",
		"/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/ssl/cert.pem",
	}
}

// Prepare loads the image of this version of skep and returns the mounts for a gateway's container: the directory
// of the socket, and the CAs of the host.
func (s *Server) Prepare(ctx context.Context) ([]mount.Mount, error) {
	if err := s.loadImage(ctx); err != nil {
		return nil, fmt.Errorf("image %s: %w", Image, err)
	}
	s.ioLock.Lock()
	defer s.ioLock.Unlock()
	if err := s.listen(); err != nil {
		return nil, fmt.Errorf("socket for the gateway: %w", err)
	}
	if s.http == nil {
		return nil, errs.Unavailablef("the gateway waits until a manager sends its routes")
	}
	mounts := []mount.Mount{{Type: mount.TypeBind, Source: s.cfg.Dir, Target: filepath.Dir(cluster.GatewaySocket), ReadOnly: true}}
	bundles := CABundles()
	for _, file := range bundles {
		if _, err := os.Stat(file); err == nil {
			return append(mounts, mount.Mount{Type: mount.TypeBind, Source: file, Target: bundles[0], ReadOnly: true}), nil
		}
	}
	return mounts, nil
}

// loadImage loads the embedded image of the gateway, unless the store has an image of that name with the same layer.
func (s *Server) loadImage(ctx context.Context) error {
	if s.cfg.Images == nil {
		return nil
	}

	archive, layer, err := embedded.Image(embedded.Gateway)
	if err != nil {
		return err
	}
	have, err := s.cfg.Images.Resolve(ctx, Image)
	if err == nil && have.ChainID == layer || err != nil && !errdefs.IsNotFound(err) {
		return err
	}
	return s.cfg.Images.Load(ctx, archive, nil)
}
