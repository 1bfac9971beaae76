package layerdb

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/volume"
)

// sqlite returns a database with pages of 512 bytes.
func sqlite(pages int) string { return fmt.Sprintf("%-*s", 512*pages, "SQLite format 3\x00\x02\x00") }

// writeTree creates files in a new directory. One whose name ends in "(old)" has a time from before its container.
func writeTree(t *testing.T, files map[string]string) string {
	root := t.TempDir()

	for name, content := range files {
		name, isOld := strings.CutSuffix(name, "(old)")
		file := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}

		if isOld {
			if err := os.Chtimes(file, time.Time{}, time.Now().Add(-2*time.Hour)); err != nil {
				t.Fatal(err)
			}
		}
	}

	return root
}

func searchIn(t *testing.T, layer engine.LayerDirs) (found []string, entries int) {
	s := search{layer: layer, workDir: "/app", created: time.Now().Add(-time.Hour)}
	if err := s.run(); err != nil {
		t.Fatal(err)
	}

	for _, d := range s.found {
		found = append(found, strings.TrimPrefix(d.String(), "the "))
	}

	return found, s.entries
}

func TestOnlyDatabasesThatATaskHasWrittenAreFound(t *testing.T) {
	type files = map[string]string
	image := writeTree(t, files{"app/manage.py": "", "app/database/migrations/1.php": "", "rails/storage/.keep": ""})

	for name, c := range map[string]struct {
		written files
		want    string
	}{
		"beside the code":           {files{"app/db.sqlite3": sqlite(2)}, "SQLite database /app/db.sqlite3"},
		"any name":                  {files{"app/database/main": sqlite(2)}, "SQLite database /app/database/main"},
		"in a directory for data":   {files{"rails/storage/a.sqlite3": sqlite(2), "rails/storage/x/b.sqlite3": sqlite(2)}, "SQLite database in /rails/storage"},
		"in a hidden directory":     {files{"app/.tmp/data.db": sqlite(2)}, "SQLite database in /app/.tmp"},
		"commits only in the WAL":   {files{"app/db(old)": sqlite(1), "app/db-wal": "frames"}, "SQLite database /app/db"},
		"with uploads":              {files{"app/db": sqlite(2), "app/uploads/media/1.png": "x"}, "SQLite database /app/db, folder /app/uploads"},
		"only uploads":              {files{"app/uploads/1.png": "x"}, ""},
		"only opened":               {files{"app/geo.db(old)": sqlite(9), "app/geo.db-wal": ""}, ""},
		"without a table":           {files{"app/db.sqlite3": sqlite(1), "app/new.sqlite3": ""}, ""},
		"another kind of file":      {files{"app/db.sqlite3": strings.Repeat("x", 1024)}, ""},
		"no cache despite its name": {files{"app/geocaches.db": sqlite(2)}, "SQLite database /app/geocaches.db"},
		"PostgreSQL":                {files{"pg/PG_VERSION": "17", "pg/base/1/PG_VERSION": "17"}, "PostgreSQL database in /pg"},
		"PostgreSQL from the image": {files{"pg/postmaster.opts": "x", "pg/base/5/PG_VERSION": "17"}, "PostgreSQL database in /pg"},
		"etcd":                      {files{"etcd/member/wal/0.wal": "x"}, "etcd database in /etcd"},
		"Redis as a cache":          {files{"srv/dump.rdb": "x"}, ""},
		"Redis with its log":        {files{"app/appendonlydir/1.aof": "x"}, "Redis database in /app/appendonlydir"},
	} {
		found, _ := searchIn(t, engine.LayerDirs{Written: writeTree(t, c.written), Image: []string{image}})
		if got := strings.Join(found, ", "); got != c.want {
			t.Errorf("%s: found %q, want %q", name, got, c.want)
		}
	}
}

func TestASearchFollowsNoLinkAndOpensNoFIFO(t *testing.T) {
	host, layer := writeTree(t, map[string]string{"db": sqlite(2)}), t.TempDir()
	for name, target := range map[string]string{"dir": host, "file": host + "/db"} {
		if err := os.Symlink(target, filepath.Join(layer, name)); err != nil {
			t.Fatal(err)
		}
	}
	if err := unix.Mkfifo(filepath.Join(layer, "fifo"), 0o600); err != nil {
		t.Fatal(err)
	}

	if found, _ := searchIn(t, engine.LayerDirs{Written: layer}); len(found) > 0 {
		t.Errorf("found %q", found)
	}

	// The container may swap an entry after it has been listed.
	dir, err := os.Open(layer)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()

	for _, name := range []string{"dir/db", "file", "fifo"} {
		if _, err := volume.ReadStart(dir, name, make([]byte, 1)); err == nil {
			t.Errorf("%s was read", name)
		}
	}
}

func TestAWideTreeHidesNoDatabaseAboveIt(t *testing.T) {
	files := map[string]string{"app/db": sqlite(2)}
	for i := range maxDirEntries + 100 {
		files[fmt.Sprint("app/a/", i)] = ""
	}

	found, entries := searchIn(t, engine.LayerDirs{Written: writeTree(t, files)})
	if !slices.Equal(found, []string{"SQLite database /app/db"}) || entries > maxDirEntries+10 {
		t.Errorf("found %q in %d entries", found, entries)
	}
}
