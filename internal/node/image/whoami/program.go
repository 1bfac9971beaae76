package whoami

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"os"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/image"
)

// Program is the name under which the skep binary runs as the image's web server.
const Program = "whoami"

// changes are the Dockerfile instructions that configure the image. scripts/build-whoami.sh has the same for
// the embedded image.
var changes = []string{
	`ENTRYPOINT ["/` + Program + `"]`,
	"EXPOSE 80/tcp 80/udp",
	"STOPSIGNAL SIGTERM",
	"ENV SKEP_SERVICE_NAME={{.Service.Name}}",
	"ENV SKEP_TASK_NAME={{.Task.Name}}",
	"ENV SKEP_TASK_SLOT={{.Task.Slot}}",
	"ENV SKEP_NODE_HOSTNAME={{.Node.Hostname}}",
	"LABEL skep.env.templates=true",
}

// ensureProgram creates the image from the binary at path, unless the store has that image.
func ensureProgram(ctx context.Context, store *image.Store, path string) error {
	if path == "" {
		return errs.NotImplementedf("this build of skep has none: build skep with CGO_ENABLED=0, or use a released one")
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	sum := sha256.New()
	size, err := io.Copy(sum, f)
	if err != nil {
		return err
	}
	version := hex.EncodeToString(sum.Sum(nil))[:12]
	if found, err := present(ctx, store, version); found || err != nil {
		return err
	}
	old, err := store.Inspect(ctx, Image, image.InspectOptions{})
	if err != nil && !errdefs.IsNotFound(err) {
		return err
	}
	r, w := io.Pipe()
	defer r.Close()
	go func() { w.CloseWithError(pack(w, io.NewSectionReader(f, 0, size), size)) }()
	if _, err := store.Import(ctx, r, Image, "skep as its web server", append(changes[:len(changes):len(changes)], "LABEL "+Label+"="+version), nil); err != nil || old.ID == "" {
		return err
	}
	// The image of the previous binary is now dangling, and as large as the new one.
	if _, err := store.Remove(ctx, old.ID, false, true); err != nil && !errdefs.IsConflict(err) && !errdefs.IsNotFound(err) {
		return err
	}
	return nil
}

// pack writes the image's file system as a tar archive with one binary.
func pack(to io.Writer, program io.Reader, size int64) error {
	w := tar.NewWriter(to)
	if err := w.WriteHeader(&tar.Header{Name: Program, Typeflag: tar.TypeReg, Mode: 0o755, Size: size}); err != nil {
		return err
	}
	_, err := io.Copy(w, program)
	return errors.Join(err, w.Close())
}
