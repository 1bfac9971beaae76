package bundle

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/errs"
)

// Route returns the path and query of the bundle in the API. A GET of it succeeds if the swarm has the bundle.
func (b *Bundle) Route(stack string) string {
	var query []string
	if b.base != "" {
		query = append(query, "base="+b.base.String())
	}
	for _, l := range b.files.Layers() {
		query = append(query, fmt.Sprintf("layer=%s&size=%d", l.Digest, l.Size))
	}

	return "/skep/files/" + stack + "?" + strings.Join(query, "&")
}

// Upload sends the bundle unless the swarm has it. The swarm keeps it for an hour, and then while a service or a revision
// of the stack needs it.
func Upload(ctx context.Context, api client.APIClient, stack string, b *Bundle) (sent bool, err error) {
	route := b.Route(stack)
	switch answer, err := rawapi.Do(ctx, api, http.MethodGet, route, nil, nil); {
	case err == nil:
		return false, answer.Close()
	case !errdefs.IsNotFound(err):
		return false, err
	case b.deployed:
		return false, errs.Unavailablef("the swarm has just lost its copy of %s: deploy again", b.path)
	}
	r, w := io.Pipe()
	written := make(chan error, 1)
	go func() {
		buffered := bufio.NewWriterSize(w, 64<<10)
		layer, _, err := b.write(ctx, buffered)
		if err == nil && layer != b.files.Layer {
			err = errChanged(b.path)
		}
		if err == nil {
			err = buffered.Flush()
		}
		w.CloseWithError(err)
		written <- err
	}()
	answer, err := rawapi.Do(ctx, api, http.MethodPut, route, nil, r)
	r.Close()
	switch writeErr := <-written; {
	case err == nil:
		return true, answer.Close()
	case writeErr != nil && !errors.Is(writeErr, io.ErrClosedPipe):
		return false, writeErr
	}
	return false, fmt.Errorf("uploading %s: %w", b.path, err)
}

// NodesWith returns the host names of the nodes on which each absolute path exists, and under the key "" those that did not
// answer. A limited client gets nothing.
func NodesWith(ctx context.Context, api client.APIClient, paths []string) (map[string][]string, error) {
	if len(paths) == 0 {
		return nil, nil
	}
	var nodes map[string][]string
	err := rawapi.CallJSON(ctx, api, http.MethodPost, "/skep/paths", struct{ Paths []string }{paths}, &nodes)
	if errdefs.IsPermissionDenied(err) {
		return nil, nil
	}
	return nodes, err
}
