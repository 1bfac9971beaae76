package volume

import (
	"fmt"
	"log/slog"
	"testing"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestASealedStackHasALimitedNumberOfVolumes(t *testing.T) {
	s, err := New(Config{Root: t.TempDir(), RunDir: t.TempDir(), Log: slog.New(slog.DiscardHandler), Sealed: func(stack string) bool { return stack == "shop" }})
	if err != nil {
		t.Fatal(err)
	}
	create := func(stack string, n int) error {
		_, err := s.Create(t.Context(), volume.CreateRequest{Name: fmt.Sprint(stack, "_", n), Labels: map[string]string{cluster.LabelStack: stack}})
		return err
	}
	sealed := s.sealed
	s.sealed = nil // counting each time would be slow
	for n := range cluster.SealedVolumes {
		if err := create("shop", n); err != nil {
			t.Fatal(err)
		}
	}
	s.sealed = sealed
	if extra, existing, other := create("shop", -1), create("shop", 0), create("bank", 0); extra == nil || existing != nil || other != nil {
		t.Errorf("one too many: %v; an existing one: %v; another stack's: %v", extra, existing, other)
	}
}
