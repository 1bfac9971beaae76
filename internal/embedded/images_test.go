package embedded

import (
	"io"
	"runtime"
	"testing"

	"github.com/xi2/xz"

	"github.com/skep-dev/skep/internal/testenv"
)

func TestResticIsStaticAndForThisArchitecture(t *testing.T) {
	packed, err := Restic().Open("restic.xz")
	if err != nil {
		testenv.Missing(t, "%v: make runtime", err)
	}
	defer packed.Close()
	if !check(t, "restic", unxz(t, packed), runtime.GOARCH, machines[runtime.GOARCH]) {
		t.Error("restic.xz has no program")
	}
}

func TestImagesWithASharedLayerAreCompleteArchives(t *testing.T) {
	for _, name := range []string{Registry, Gateway} {
		archive, _, err := Image(name)
		if err != nil {
			t.Skipf("%v", err)
		}
		if !check(t, name+".tar", unxz(t, archive), runtime.GOARCH, machines[runtime.GOARCH]) {
			t.Errorf("%s has no program", name)
		}
	}
}

func unxz(t *testing.T, packed io.Reader) []byte {
	t.Helper()
	r, err := xz.NewReader(packed, 0)
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return data
}
