package volume

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func createFiles(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		name = filepath.Join(dir, name)
		err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte("REDIS"), 0o600))
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestADatabaseIsRecognisedByItsFiles(t *testing.T) {
	for files, want := range map[string]string{
		"db/18/docker/PG_VERSION":             "PostgreSQL",
		"ibdata1":                             "MySQL",
		"ibdata1 aria_log_control":            "MariaDB",
		"WiredTiger old/dump.rdb":             "MongoDB",
		"dump.rdb db/PG_VERSION":              "PostgreSQL",
		"appendonly.aof db/ibdata1":           "MySQL",
		"dump.rdb":                            "Redis",
		"appendonlydir/manifest":              "Redis",
		"default.etcd/member/wal/0.wal":       "etcd",
		"mnesia/rabbit@a/msg_stores/vhosts/x": "RabbitMQ",
		"wal/0 vhosts/site app.db":            "",
		"a/b/c/d/e/PG_VERSION":                "",
	} {
		dir := t.TempDir()
		createFiles(t, dir, strings.Fields(files)...)
		for i := range searchDirs {
			createFiles(t, dir, fmt.Sprintf("cache/%d/file", i))
		}
		if got, _ := findDatabase(dir, "."); got.kind != want {
			t.Errorf("%s: %q, want %q", files, got.kind, want)
		}
	}
}

func TestTheVersionOfPostgreSQLIsThatOfItsNewestFolder(t *testing.T) {
	for files, want := range map[string]int{
		"PG_VERSION": 0,
		"18/docker/PG_VERSION skep-upgrade/19/docker/PG_VERSION 19/docker/none": 18,
		"19/docker/PG_VERSION replaced/18/docker/PG_VERSION":                    19,
		"9/docker/PG_VERSION 19/docker/PG_VERSION":                              19,
	} {
		dir := t.TempDir()
		createFiles(t, dir, strings.Fields(files)...)
		if got := postgresVersion(dir); got != want {
			t.Errorf("%s: %d, want %d", files, got, want)
		}
	}
}

func TestTheSearchForADatabaseIsBoundedAndFollowsNoLink(t *testing.T) {
	dir, outside := t.TempDir(), t.TempDir()
	createFiles(t, outside, "PG_VERSION")
	if err := errors.Join(os.Symlink(outside, dir+"/0"), os.Symlink(outside+"/PG_VERSION", dir+"/PG_VERSION")); err != nil {
		t.Fatal(err)
	}
	for i := range 2 * searchDirs {
		createFiles(t, dir, fmt.Sprintf("d%d/file", i))
	}
	if found, dirs := findDatabase(dir, "."); found.kind != "" || dirs != searchDirs {
		t.Errorf("found %q in %d directories", found.kind, dirs)
	}
}

func TestADatabaseIsFoundWhileItsVolumeIsMounted(t *testing.T) {
	r := newReplacement(t)
	finder := DatabaseFinder{Store: r.Store}
	if _, err := r.Mount(t.Context(), "data", "container"); err != nil {
		t.Fatal(err)
	}
	report, _ := Keeper{r.Store}.Report()
	finder.Fill(report.Volumes)
	createFiles(t, r.data("data"), "PG_VERSION")
	if first, second := finder.Refresh(DueSearches), finder.Refresh(DueSearches); !first || second {
		t.Errorf("changes: %t, then %t", first, second)
	}
	if finder.Fill(report.Volumes); report.Volumes[0].Database != "PostgreSQL" {
		t.Errorf("reported %+v", report.Volumes)
	}
}
