package httpapi

import (
	"net/url"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
)

func TestPlatform(t *testing.T) {
	for raw, want := range map[string]string{
		"linux/arm64": "linux/arm64", "Linux/aarch64": "linux/arm64", "linux/arm/v6": "linux/arm/v6",
		`{"os":"linux","architecture":"riscv64"}`: "linux/riscv64",
	} {
		if p, err := platformParam(url.Values{"platform": {raw}}); err != nil || platforms.Format(*p) != want {
			t.Errorf("%s: %v %v", raw, p, err)
		}
	}
	for _, raw := range []string{"foo", "linux/a/b/c", "{", "linux/"} {
		if p, err := platformParam(url.Values{"platform": {raw}}); !errdefs.IsInvalidArgument(err) {
			t.Errorf("%s: %v %v", raw, p, err)
		}
	}
}
