package embedded

import (
	"io"
	"runtime"
	"testing"

	"github.com/xi2/xz"
)

func TestImagesWithASharedLayerAreCompleteArchives(t *testing.T) {
	for _, name := range []string{Registry, Gateway} {
		archive, _, err := Image(name)
		if err != nil {
			t.Skipf("SKIPPED: %v", err)
		}
		r, err := xz.NewReader(archive, 0)
		if err != nil {
			t.Fatal(err)
		}
		tar, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		if !check(t, name+".tar", tar, runtime.GOARCH, machines[runtime.GOARCH]) {
			t.Errorf("%s has no program", name)
		}
	}
}
