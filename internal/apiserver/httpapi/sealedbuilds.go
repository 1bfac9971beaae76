package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/common"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

const sealedBuildRoute = "POST /skep/stacks/{name}/build"

// sealedBuildHandlers serves the builds of sealed stacks.
type sealedBuildHandlers struct {
	builds Builds
	stacks func() (Stacks, error)
	nodes  http.RoundTripper // the host of a URL is the id of a node
}

func (h *sealedBuildHandlers) routes() []route {
	return []route{{sealedBuildRoute, writes, streaming, 0, h.build}}
}

// nodeRoutes returns the routes for managers, which send the stack's rights in front of the client's body.
func (h *sealedBuildHandlers) nodeRoutes() []route {
	return []route{{sealedBuildRoute, writes, streaming, 0, h.buildForManager}}
}

// build builds an image here or on another node, and lets the stack run it.
func (h *sealedBuildHandlers) build(w http.ResponseWriter, r *http.Request) error {
	ctx, stack := r.Context(), r.PathValue("name")
	if err := access.ImagesOf(rightsOf(r)).Permit(stack); err != nil {
		return err
	}
	stacks, err := h.stacks()
	if err != nil {
		return err
	}
	rights, err := stacks.ImageRights(ctx, stack)
	if err != nil {
		return err
	}
	return streamBuild(w, func(progress func(json.RawMessage) error) (digest string, err error) {
		if node := r.Header.Get(skepapi.BuildNodeHeader); node != "" {
			digest, err = h.buildOn(ctx, node, rights, r.Body, progress)
		} else {
			digest, err = h.builds.Sealed(ctx, rights, r.Body, progress)
		}
		if err != nil {
			return "", err
		}
		return digest, stacks.Built(ctx, stack, digest)
	})
}

func (h *sealedBuildHandlers) buildForManager(w http.ResponseWriter, r *http.Request) error {
	var rights nodeapi.ImageRights
	d := json.NewDecoder(io.LimitReader(r.Body, huge))
	if err := d.Decode(&rights); err != nil {
		return errs.Invalidf("the rights of the stack: %v", err)
	}
	return streamBuild(w, func(progress func(json.RawMessage) error) (string, error) {
		return h.builds.Sealed(r.Context(), rights, io.MultiReader(d.Buffered(), r.Body), progress)
	})
}

// streamBuild answers with the messages of a build. A client that stops sending or reading cannot hold it longer than it
// may last.
func streamBuild(w http.ResponseWriter, build func(progress func(json.RawMessage) error) (digest string, err error)) error {
	ctl, end := http.NewResponseController(w), time.Now().Add(skepapi.MaxBuildWait+skepapi.MaxBuildTime+bodyTime)
	ctl.SetReadDeadline(end)
	ctl.SetWriteDeadline(end)
	stream := &progressStream{w: w}
	digest, err := build(func(status json.RawMessage) error { return stream.line(skepapi.BuildMessage{Status: status}) })
	switch {
	case err == nil:
		return stream.line(skepapi.BuildMessage{Image: digest})
	case stream.started():
		return stream.line(skepapi.BuildMessage{Error: elideMiddle(err.Error())})
	}
	return err
}

// buildOn has a node build an image, and returns its digest.
func (h *sealedBuildHandlers) buildOn(ctx context.Context, node string, rights nodeapi.ImageRights, body io.Reader,
	progress func(json.RawMessage) error,
) (string, error) {
	head, err := json.Marshal(rights)
	if err != nil {
		return "", err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://skep/skep/stacks/"+rights.Stack+"/build", io.MultiReader(bytes.NewReader(head), body))
	if err != nil {
		return "", err
	}
	req.URL.Host = node
	resp, err := h.nodes.RoundTrip(req)
	if err != nil {
		return "", nodeError(node, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		answer := common.ErrorResponse{Message: resp.Status}
		_ = json.NewDecoder(io.LimitReader(resp.Body, spec)).Decode(&answer) // otherwise the status is all that is known
		return "", errs.Invalidf("%s", answer.Message)
	}
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, skepapi.MaxBuildRequest)
	for lines.Scan() {
		var m skepapi.BuildMessage
		switch err := json.Unmarshal(lines.Bytes(), &m); {
		case err != nil:
			return "", nodeError(node, err)
		case m.Error != "":
			return "", errs.Invalidf("%s", m.Error)
		case m.Image != "":
			return m.Image, nil
		}
		if err := progress(m.Status); err != nil {
			return "", err
		}
	}
	return "", errs.Unavailablef("the connection to node %s was lost during the build", node)
}
