package containers

import (
	"context"
	"io"
	"path/filepath"
	"strings"

	"github.com/distribution/reference"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	apiimage "github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/apiserver/httpapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/image"
)

// Images is an image store that has three images, with every tag and from every registry: busybox, skep/whoami, and
// waiter, which exits with the code in its file /exit. Lookups of digests succeed only for names without a registry.
type Images struct {
	httpapi.ImageStore // nil, as in Engine
}

// Resolve returns an image. Its id depends only on its name and tag.
func (Images) Resolve(_ context.Context, ref string) (img image.Image, err error) {
	name, _, _ := strings.Cut(ref, "@")
	named, err := reference.ParseDockerRef(name)
	if err != nil {
		return img, errs.Invalidf("%v", err)
	}
	switch filepath.Base(named.Name()) {
	case "busybox":
		img.Config.Config.Cmd = []string{"sh"}
	case "whoami":
		img.Config.Config.Cmd = []string{"sleep", "1000d"}
	case "waiter":
		img.Config.Config.Cmd = []string{"sh", "-c", "until test -e /exit; do sleep 1; done; exit $(cat /exit)"}
	default:
		return img, errs.NotFoundf("No such image: %s", ref)
	}
	img.ID, img.Name = digest.FromString(named.String()).String(), named.String()
	return img, nil
}

// Inspect describes an image.
func (i Images) Inspect(ctx context.Context, ref string, _ image.InspectOptions) (out image.Inspected, err error) {
	img, err := i.Resolve(ctx, ref)
	out.ID, out.Config = img.ID, &dockerspec.DockerOCIImageConfig{ImageConfig: img.Config.Config}
	return out, err
}

// List returns nothing, since the tags cannot be counted.
func (Images) List(context.Context, image.ListOptions) ([]apiimage.Summary, error) { return nil, nil }

// Digest returns what the registry of an image says about it.
func (i Images) Digest(ctx context.Context, ref string, _ *registry.AuthConfig) (out registry.DistributionInspect, err error) {
	img, err := i.Resolve(ctx, ref)
	if err == nil && !strings.HasPrefix(img.Name, "docker.io/") {
		return out, errs.Unavailablef("the registry refuses the connection")
	}
	out.Descriptor.Digest = digest.Digest(img.ID)
	return out, err
}

// FetchForTask implements agent.Host.Fetch.
func (i Images) FetchForTask(ctx context.Context, ref string, _ *registry.AuthConfig, _ image.Progress) error {
	_, err := i.Resolve(ctx, ref)
	return err
}

// InspectSealed is Digest, since every image is public.
func (i Images) InspectSealed(ctx context.Context, _ cluster.ImageRights, ref string,
	auth *registry.AuthConfig) (registry.DistributionInspect, error) {
	return i.Digest(ctx, ref, auth)
}

// Rebuilt returns ref, since no image changes.
func (Images) Rebuilt(_ context.Context, ref string) string { return ref }

// HasFiles reports that the files of a project are not uploaded.
func (Images) HasFiles(context.Context, imageref.Files) (bool, error) { return false, nil }

// AddFiles refuses the files of a project.
func (Images) AddFiles(context.Context, imageref.Files, io.Reader, bool) error {
	return errs.NotImplementedf("uploads are not simulated")
}
