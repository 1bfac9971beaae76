package httpapi

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/jsonstream"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/image"
)

// damaged is an image store that refuses all archives.
type damaged struct{ ImageStore }

func (damaged) Load(context.Context, io.Reader, image.Progress, ...ocispec.Platform) error {
	return errs.Invalidf("unrecognized image format")
}

// TestLoadWritesErrorsToTheStream: clients of load expect the error in the stream, with the status 200.
func TestLoadWritesErrorsToTheStream(t *testing.T) {
	srv, _ := serve(t, &fakeEngine{}, &fakeImages{ImageStore: damaged{}})
	resp, err := http.Post(srv.URL+"/images/load", "application/x-tar", strings.NewReader("no tar"))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var line struct {
		ErrorDetail jsonstream.Error
		Error       string // as older clients read it
	}
	if err := json.NewDecoder(resp.Body).Decode(&line); err != nil {
		t.Fatal(err)
	}
	const want = "unrecognized image format"
	if resp.StatusCode != http.StatusOK || line.ErrorDetail.Message != want || line.Error != want {
		t.Errorf("%s: %+v", resp.Status, line)
	}
}
