package image

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/jsonstream"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

func TestAPullReportsProgressWhileItUnpacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		messages, layer := 0, digest.FromString("layer")
		p := newPullProgress(nil, func(jsonstream.Message) { messages++ })
		p.layers, p.lastStatus[layer] = []ocispec.Descriptor{{Digest: layer}}, "Download complete"
		stop := watch(t.Context(), p.report)
		time.Sleep(65 * time.Second)
		if stop(); messages != 6 {
			t.Errorf("%d messages, want 6", messages)
		}
	})
}
