//go:build root

package manual

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestDatabaseGuide types the guide, and the restore with plain restic.
func TestDatabaseGuide(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("postgres", "m1", "w1")
	dir, share := t.TempDir(), t.TempDir()
	if err := os.Symlink(backups.Restic(), filepath.Join(dir, "restic")); err != nil {
		t.Fatal(err)
	}
	f.Do("m1", "node update --availability pause m1") // the guide's database begins on w1
	// The nodes have the image, and must not ask Docker Hub about it.
	own := strings.NewReplacer("/mnt/backups", share,
		"stack deploy", "stack deploy --resolve-image never", " postgres:15", " --no-resolve-image postgres:15")
	// The guide assumes a target for backups, as a reader of the first month has.
	addTarget := block{at: "the target", on: "m1", text: "echo a long passphrase >passphrase\n" +
		"skep backup target add --passphrase-file passphrase offsite /mnt/backups\n"}
	guide := slices.Insert(blocksOf(t, "docs/apps/databases.md"), 2, addTarget)
	for _, b := range append(guide, blocksOf(t, "docs/operate/backups.md")...) {
		if b.file != "" {
			fleet.WriteFile(t, filepath.Join(dir, b.file), b.text)
			continue
		}
		b.text = fmt.Sprintf("export PATH=$PATH:%s RESTIC_CACHE_DIR=%[1]s/cache\n", dir) + own.Replace(b.text)
		typeBlock(f, dir, b)
		f.Do("m1", "node update --availability active m1")
	}
	if got := f.Do("m1", "exec shop_db.1 psql -U postgres -Atc", "select id from orders"); got != "1" {
		t.Errorf("the table has %q", got)
	}
	if _, err := os.Stat(filepath.Join(dir, "restored", "shop_data", "PG_VERSION")); err != nil {
		t.Error(err)
	}
}
