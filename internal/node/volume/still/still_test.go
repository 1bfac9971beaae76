package still

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/internal/node/volume/transfer"
)

func TestACopyOfAnEarlierReleaseIsMadeAnewAndSentInFull(t *testing.T) {
	ctx, source := t.Context(), t.TempDir()
	c := &Copies{Root: t.TempDir(), RunDir: t.TempDir()}
	dest, _, mark := c.files("data")
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	update := func() {
		_, err := c.Update(ctx, "data", source, Frozen)
		must(err)
	}

	must(os.WriteFile(filepath.Join(source, "table"), []byte("new"), 0o600))
	update()
	c.SetSnapshot([]string{"data"}, Snapshot{ID: "first"})
	description, err := c.DescriptionPath("data")
	must(err)
	_, err = transfer.Describe(ctx, "", t.TempDir(), description)
	must(err)
	_, err = c.Send(ctx, "data", "", io.Discard)
	must(err)

	if update(); !c.HasSent("data", "first") {
		t.Fatal("a copy of this release was made anew")
	}

	must(os.WriteFile(filepath.Join(dest, "table"), []byte("old"), 0o600), os.WriteFile(mark, []byte("4096"), 0o600))
	update()
	if got, _ := os.ReadFile(filepath.Join(dest, "table")); string(got) != "new" || c.HasSent("data", "first") {
		t.Errorf("the copy has %q, and its standby is trusted: %v", got, c.HasSent("data", "first"))
	}
}
