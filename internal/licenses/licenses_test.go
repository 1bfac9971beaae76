package licenses

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/containerd/errdefs"
)

func TestABuildWithoutLicencesSaysSo(t *testing.T) {
	if err := write(new(strings.Builder), fstest.MapFS{}); !errdefs.IsNotImplemented(err) {
		t.Errorf("%v", err)
	}
}
