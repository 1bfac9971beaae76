package volume

import "testing"

func TestAReaderIsStoppedBeforeItsVolumeChanges(t *testing.T) {
	r, ctx, stops := newReplacement(t), t.Context(), 0
	lend := func() (func(), error) {
		_, release, err := Lender{r.Store}.Lend(ctx, "data", func() { stops++ })
		return release, err
	}
	release, err := lend()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.Mount(ctx, "data", "container"); err != nil || stops != 1 {
		t.Errorf("a mount has stopped the reader %d times: %v", stops, err)
	}
	release()
	if _, err := lend(); err == nil {
		t.Error("a mounted volume is lent")
	}
	r.twice(func() error { return r.Unmount(ctx, "data", "container") })
	if _, err := lend(); err != nil {
		t.Fatal(err)
	}
	if err := r.Remove(ctx, "data", false); err != nil || stops != 2 {
		t.Errorf("after the removal the reader was stopped %d times: %v", stops, err)
	}
}
