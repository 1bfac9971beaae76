package atomicfile

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/internal/disk/faultfs/filestest"
)

// TestFailedSaveLeavesOldOrNewRecord fails each file operation of Save in turn, and checks that a later Save
// succeeds.
func TestFailedSaveLeavesOldOrNewRecord(t *testing.T) {
	dir := t.TempDir()
	filestest.EachOnce(t, dir, func(t *testing.T, faulty func(func())) {
		sub, err := os.MkdirTemp(dir, "")
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(sub, "record")
		const before, after, last = `{"name":"old"}`, `{"name":"new"}`, `{"name":"last"}`
		if err := Save(path, []byte(before)); err != nil {
			t.Fatal(err)
		}
		var saved error
		faulty(func() { saved = Save(path, []byte(after)) })
		b, _, err := Load(path, validJSON)
		if err != nil || string(b) != after && (saved == nil || string(b) != before) {
			t.Errorf("%q, %v after a write that ended with %v", b, err, saved)
		}
		if err := Save(path, []byte(last)); err != nil {
			t.Error(err)
		}
		if b, damage, err := Load(path, validJSON); err != nil || damage != nil || string(b) != last {
			t.Errorf("%q, %v, %v", b, damage, err)
		}
	})
}
