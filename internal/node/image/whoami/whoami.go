// Package whoami installs the image skep/whoami on the host. The image is a small web server that identifies
// the task that responds. scripts/build-whoami.sh builds it and it is embedded, so that a new swarm has
// something to run without a registry. A build without the embedded image creates it from the skep binary.
// The daemon calls Ensure and Sweep when it starts; they touch no other images.
package whoami

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/embedded"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/node/runtime"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Image is the name of the image.
const Image = cluster.ShippedImage + ":latest"

// Label marks the images that Ensure installed. Its value is the version.
const Label = labels.Whoami

// Ensure loads the image into the store if it is missing or of another version. A user's image of the same
// name is left alone. If the build has no embedded image and its binary cannot serve as one, the error is
// errdefs.ErrNotImplemented.
func Ensure(ctx context.Context, store *image.Store) error {
	if err := ensure(ctx, store, embedded.Whoami(), runtime.Self()); err != nil {
		return fmt.Errorf("image %s: %w", Image, err)
	}
	return nil
}

// ensure loads the image from files or, if they have none, creates it from program.
func ensure(ctx context.Context, store *image.Store, files fs.FS, program string) error {
	version, err := fs.ReadFile(files, "version")
	if errors.Is(err, fs.ErrNotExist) {
		return ensureProgram(ctx, store, program)
	}
	if err != nil {
		return err
	}
	if found, err := present(ctx, store, strings.TrimSpace(string(version))); found || err != nil {
		return err
	}
	tar, err := files.Open("whoami.tar.gz")
	if err != nil {
		return err
	}
	defer tar.Close()
	return store.Load(ctx, tar, nil)
}

// present reports whether the store has this version of the image, or a user's image of that name.
func present(ctx context.Context, store *image.Store, version string) (bool, error) {
	have, err := store.Inspect(ctx, Image, image.InspectOptions{})
	if errdefs.IsNotFound(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	installed, marked := have.Config.Labels[Label]
	return !marked || installed == version, nil
}

// createdAt is the creation time of all versions of the image; see scripts/build-whoami.sh. Images that users
// build from it inherit the label, but have another creation time.
var createdAt = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).Unix()

// Sweep removes the images of earlier versions that no container uses. They have been dangling since Ensure
// moved the tag.
func Sweep(ctx context.Context, store *image.Store) error {
	old, err := store.List(ctx, image.ListOptions{Filters: map[string]map[string]bool{"dangling": {"true": true}, "label": {Label: true}}})
	if err != nil {
		return fmt.Errorf("earlier versions of image %s: %w", Image, err)
	}
	for _, img := range old {
		if img.Created != createdAt {
			continue
		}
		if _, err := store.Remove(ctx, img.ID, false, true); err != nil && !errdefs.IsConflict(err) && !errdefs.IsNotFound(err) {
			return fmt.Errorf("earlier version %s of image %s: %w", img.ID, Image, err)
		}
	}
	return nil
}
