//go:build root

package build

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/build"
)

func TestCacheOfAnEarlierStageIsNotShared(t *testing.T) {
	r := newRig(t)
	dockerfile := "FROM busybox AS made\nRUN echo stage >/a\nRUN echo later >/b\nFROM busybox\nCOPY --from=made /b /\nRUN echo final >/c\n"
	if out, err := r.classic(Request{Body: pack(t, map[string]string{"Dockerfile": dockerfile}), Tags: []string{"app"}}); err != nil {
		t.Fatal(out, err)
	}
	record := func(word string) (c build.CacheRecord) {
		du, err := r.DiskUsage(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if i := slices.IndexFunc(du.Items, func(c build.CacheRecord) bool { return strings.Contains(c.Description, "echo "+word) }); i >= 0 {
			c = du.Items[i]
		}
		return c
	}
	stage, later := record("stage"), record("later")
	if stage.ID == "" || stage.Shared || later.Shared || !record("final").Shared {
		t.Fatalf("stage: %+v\nlater: %+v\nfinal: %+v", stage, later, record("final"))
	}
	if err := r.Delete(t.Context(), []string{later.ID, stage.ID}); err != nil || record("stage").ID != "" || record("final").ID == "" {
		t.Errorf("%v\nstage: %+v\nfinal: %+v", err, record("stage"), record("final"))
	}
}
