package containers

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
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
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Images is an image store that has these images, with every tag and from every registry: busybox, skep/whoami,
// skep/gateway, site, whose entrypoint is webserver, and waiter, which exits with the code in its file /exit. Lookups of
// digests succeed only for names without a registry.
type Images struct {
	httpapi.ImageStore // nil, as in Engine

	// Files has the shipped files of all machines, unpacked, by the ids of their images.
	Files string
}

// Resolve returns an image. Its id depends only on its name and tag.
func (i Images) Resolve(_ context.Context, ref string) (img image.Image, err error) {
	name, id, _ := strings.Cut(ref, "@")
	if _, err := os.Stat(filepath.Join(i.Files, id)); cluster.IsFiles(ref) && i.Files != "" && err == nil {
		return image.Image{ID: id, Name: ref}, nil
	}
	named, err := reference.ParseDockerRef(name)
	if err != nil {
		return img, errs.Invalidf("%v", err)
	}
	switch filepath.Base(named.Name()) {
	case "busybox":
		img.Config.Config.Cmd = []string{"sh"}
	case "whoami":
		img.Config.Config.Cmd = []string{webserverProgram, "-graceful"}
	case "site":
		img.Config.Config.Entrypoint = []string{webserverProgram}
	case "gateway":
		img.Config.Config.Entrypoint = []string{gatewayProgram}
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

// Digest returns the id of an image as its digest. It simulates Docker Hub as the only registry that can be reached.
func (i Images) Digest(ctx context.Context, ref string, _ *registry.AuthConfig) (out registry.DistributionInspect, err error) {
	img, err := i.Resolve(ctx, ref)
	if err == nil && !cluster.IsFiles(ref) && !strings.HasPrefix(img.Name, "docker.io/") {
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
func (i Images) InspectSealed(ctx context.Context, _ nodeapi.ImageRights, ref string,
	auth *registry.AuthConfig) (registry.DistributionInspect, error) {
	return i.Digest(ctx, ref, auth)
}

// Rebuilt returns ref, since no image changes.
func (Images) Rebuilt(_ context.Context, ref string) string { return ref }

// HasFiles reports whether the files of a project are uploaded.
func (i Images) HasFiles(ctx context.Context, f imageref.Files) (bool, error) {
	_, err := i.Resolve(ctx, f.Ref())
	return err == nil, nil
}

// CopyFiles returns the reference of uploaded files for another stack.
func (i Images) CopyFiles(_ context.Context, ref, stack string) (string, error) {
	_, id, _ := strings.Cut(ref, "@")
	source := filepath.Join(i.Files, id)

	var f imageref.Files
	recorded, err := os.ReadFile(source + ".json")
	if err = cmp.Or(err, json.Unmarshal(recorded, &f)); err != nil {
		return "", err
	}

	f.Stack = stack
	err = os.CopyFS(filepath.Join(i.Files, f.ID().String()), os.DirFS(source))
	if errors.Is(err, fs.ErrExist) {
		return f.Ref(), nil
	}

	return f.Ref(), cmp.Or(err, i.record(f))
}

// record stores the layers of shipped files.
func (i Images) record(f imageref.Files) error {
	text, err := json.Marshal(f)

	return cmp.Or(err, os.MkdirAll(i.Files, 0o755), os.WriteFile(filepath.Join(i.Files, f.ID().String()+".json"), text, 0o600))
}

// AddFiles unpacks the files of a project. Links and owners are not simulated.
func (i Images) AddFiles(_ context.Context, f imageref.Files, layer io.Reader, _ bool) error {
	for archive := tar.NewReader(layer); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return i.record(f)
		} else if err != nil {
			return err
		}
		if name := filepath.Join(i.Files, f.ID().String(), filepath.Join("/", h.Name)); h.Typeflag == tar.TypeDir {
			err = os.MkdirAll(name, 0o755)
		} else if content, readErr := io.ReadAll(archive); h.Typeflag == tar.TypeReg {
			err = errors.Join(readErr, os.WriteFile(name, content, h.FileInfo().Mode()))
		}
		if err != nil {
			return err
		}
	}
}
