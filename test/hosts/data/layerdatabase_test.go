//go:build root

package data

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// notesImage has its code, a shipped database and an empty folder for data in /app, and does not run as root.
const notesImage = `FROM sqlite
COPY --chown=1000:1000 version /app/version
COPY --chown=1000:1000 .keep /app/storage/.keep
WORKDIR /app
USER 1000
RUN sqlite3 shipped.db "create table notes (n); insert into notes values ('shipped')"
`

const notesStack = `services:
  web:
    build: .
    init: true
    restart: always
    read_only: %t
    command: [sleep, "1000000"]
`

func TestSQLiteBesideTheCodeIsKeptWhileTheCodeIsUpdated(t *testing.T) {
	fleet.Parallel(t)
	f, dir := fleet.New(t, "m1"), t.TempDir()
	f.Swarm([]string{"m1"}, nil)
	f.Load("sqlite", "m1")

	deploy := func(version string, readOnly bool) string {
		for name, text := range map[string]string{
			"Dockerfile": notesImage, "compose.yaml": fmt.Sprintf(notesStack, readOnly), "version": version, ".keep": "",
		} {
			fleet.WriteFile(t, filepath.Join(dir, name), text)
		}
		return "stack deploy -c " + filepath.Join(dir, "compose.yaml") + " app"
	}
	const rows = "select group_concat(n) from notes"

	// The rows stay in the WAL. The shipped database is opened for writing, which copies it into the layer.
	f.Do("m1", deploy("1", false))
	for _, file := range []string{"db.sqlite3", "storage/production.sqlite3"} {
		f.Do("m1", "exec app_web.1 sqlite3 "+file, ".dbconfig no_ckpt_on_close on", "pragma journal_mode=wal; create table notes (n); insert into notes values (1)")
	}
	f.OutputIs("shipped", "m1", "exec app_web.1 sqlite3 shipped.db", rows)
	f.Refused(1, "the SQLite database /app/db.sqlite3 is in no volume", "m1", deploy("2", true))

	// The container outlasts a crash and a prune.
	first := f.Running("m1", "app_web", 1)[0]
	f.Do("m1", "kill "+f.Container(first))
	f.Eventually("the next task", func() string {
		if f.Running("m1", "app_web", 1)[0].ID == first.ID {
			return "the first one still runs"
		}
		return ""
	})
	f.Do("m1", "container prune -f")

	f.Do("m1", "stack keep app")
	f.OutputIs("app_app-db-sqlite3\napp_app-storage", "m1", "volume ls -q")

	f.Do("m1", deploy("2", true))
	f.OutputIs("2", "m1", "exec app_web.1 cat version")
	f.Do("m1", "service run app_web sqlite3 db.sqlite3", "insert into notes values (2)")
	f.OutputIs("1,2", "m1", "exec app_web.1 sqlite3 db.sqlite3", rows)
	f.OutputIs("1,2", "m1", "exec app_web.1 sqlite3 storage/production.sqlite3", "insert into notes values (2); "+rows)

	// A new link begins with the image's file, or with none.
	image := f.Do("m1", "service inspect app_web --format", "{{.Spec.TaskTemplate.ContainerSpec.Image}}")
	f.Do("m1", "service create --name linked --no-resolve-image --init --read-only --mount src=linked,dst=/data "+
		"--label skep.link=/app/shipped.db=/data/shipped.db,/etc/new/db=/data/new/db "+image+" sleep 1000000")
	f.OutputIs("shipped,2", "m1", "exec linked.1 sqlite3 /app/shipped.db", "insert into notes values (2); "+rows)
	f.OutputIs("3", "m1", "exec linked.1 sqlite3 /etc/new/db", "create table notes (n); insert into notes values (3); "+rows)
}
