package scenarios

import (
	"fmt"
	"strings"
	"time"
)

// keepDatabase gives the service db a further database in its container, and moves that into a volume.
func (l *life) keepDatabase() {
	l.newest++
	file := fmt.Sprintf("/%d.sqlite3", l.newest)
	l.Do("m1", "exec shop_db.1 sh -c", insertRow(file, "kept"))

	if r := l.run("stack restart shop db", nil); r.Exit != 1 || !strings.Contains(r.Out, file+" is in no volume") {
		l.violates(ruleWrites, "a restart would delete a database:\n%s", r.Out)
	}

	l.change(stackChange{line: "stack keep shop", intended: l.live, mustSucceed: true})
	l.keptFiles = append(l.keptFiles, file)
}

// checkKeptFiles looks for the rows of keepDatabase.
func (l *life) checkKeptFiles() {
	for _, file := range l.keptFiles {
		l.await(ruleWrites, time.Minute, func() string {
			if r := l.Try("m1", "exec shop_db.1 cat "+file+"-wal"); strings.TrimSpace(r.Out) != "kept" {
				return fmt.Sprintf("the database %s has %q: %s", file, r.Out, r.Err)
			}
			return ""
		})
	}
}
