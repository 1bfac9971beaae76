package layerdb

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/node/engine"
)

// withTables returns a database whose first page lists tables.
func withTables(names ...string) string {
	page := fmt.Sprintf("%-100s\x0d", "SQLite format 3\x00\x02\x00")
	for _, name := range names {
		page += "CREATE TABLE " + name + " (id)"
	}

	return fmt.Sprintf("%-1024s", page)
}

func TestNoWordInItsPathHidesADatabase(t *testing.T) {
	type files = map[string]string
	users, diskCache := withTables(`"users"`), withTables("Settings", "Cache")

	for name, c := range map[string]struct {
		workDir string
		written files
		want    string
	}{
		"AdonisJS":         {"/app", files{"app/tmp/db.sqlite3": users}, "/app/tmp"},
		"a folder temp":    {"/app", files{"srv/temp/db": users}, "/srv/temp"},
		"a folder cache":   {"/app", files{"app/.cache/db": users}, "/app/.cache"},
		"a file cache":     {"/app", files{"app/geo-cache.db": users}, "/app/geo-cache.db"},
		"a browser's name": {"/app", files{"app/chromium/db": users}, "/app/chromium"},
		"a tool's name":    {"/app", files{"app/celerybeat-schedule": users}, "/app/celerybeat-schedule"},
		"project in /tmp":  {"/tmp/app", files{"tmp/app/db": users, "tmp/other/db": users}, "/tmp/app/db"},
		"beside Redis":     {"/app", files{"app/appendonlydir/1": "x", "app/db": users}, "/app/appendonlydir /app/db"},
		"caches come last": {"/app", files{"app/cache/db": users, "app/z/z/db": users}, "/app/z/z /app/cache"},

		"the system's":    {"/", files{"tmp/db": users, "var/tmp/db": users, "run/db": users}, ""},
		"its cache":       {"/", files{"var/cache/a/db": users}, ""},
		"a user's":        {"/home/a", files{"root/.pki/nssdb/cert9.db": users, "home/a/.cache/x/db": users}, ""},
		"packages":        {"/app", files{"app/node_modules/x/db": users}, ""},
		"a known cache":   {"/app", files{"app/db": diskCache, "app/db-wal": "CREATE TABLE Cache (id)"}, ""},
		"Celery's beat":   {"/app", files{"app/celerybeat-schedule": withTables("Dict")}, ""},
		"another shelf":   {"/app", files{"app/orders": withTables("Dict")}, "/app/orders"},
		"a further table": {"/app", files{"app/db": withTables("Settings", "Cache", "users")}, "/app/db"},
		"one in the log":  {"/app", files{"app/db": diskCache, "app/db-wal": "CREATE TABLE users (id)"}, "/app/db"},
	} {
		layer := engine.LayerDirs{Written: writeTree(t, c.written)}
		s := search{layer: layer, workDir: c.workDir, created: time.Now().Add(-time.Hour)}
		if err := s.run(); err != nil {
			t.Fatal(err)
		}

		var paths []string
		for _, d := range s.found {
			paths = append(paths, d.Path)
		}
		if got := strings.Join(paths, " "); got != c.want {
			t.Errorf("%s: found %q, want %q", name, got, c.want)
		}
	}
}
