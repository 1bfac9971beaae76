package scenarios

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// The other stacks of these steps are removed again, since the rules know only shop.

// copyStack makes an isolated copy and spoils it, and then has the two names swapped by mistake.
func (l *life) copyStack() {
	defer l.wantUntouched()()

	l.must("stack copy shop trial")
	copied := strings.Fields(l.Do("m1", "exec trial_db.1 sh -c", "cat /d/rows; echo >/d/rows"))
	if i := slices.IndexFunc(l.rows, func(row dataRow) bool { return !slices.Contains(copied, row.id) }); i >= 0 {
		l.violates(ruleCopies, "the copy lacks %s, and has %v", l.rows[i].id, copied)
	}

	if r := l.run("stack copy trial shop", nil); r.Exit != 1 || !strings.Contains(r.Out, "the data of shop, which serves") {
		l.violates(ruleCopies, "with swapped names, the command does not ask:\n%s", r.Out)
	}

	l.must(anyOf(l, "stack rm --volumes --yes trial", "stack rm --purge --yes trial"))
	l.awaitNoCopies()
}

// checkBackups runs the restore check.
func (l *life) checkBackups() {
	l.must("backup run shop_db")
	defer l.wantUntouched()()

	l.must("backup check shop")
	l.awaitNoCopies()
}

// promote deploys the next version to another stack, which has other values, and promotes it from there.
func (l *life) promote() {
	v := l.nextVersion()
	v.migration = anyOf(l, "", byJob, byHook)

	set := "stack set tested KEY=other COLOR=other"
	if v.values.token != "" {
		set += " --secret token=" + l.File("other")
	}
	l.must(set)

	fleet.WriteFile(l.t, l.file, strings.ReplaceAll(v.composeFile(), "shop.test", "tested.test"))
	l.must("stack deploy -c " + l.file + " tested")

	l.change(stackChange{line: "stack promote tested shop", intended: v, mustSucceed: true})
	l.must("stack rm --purge --yes --no-backup tested")

	if l.repository != nil { // a later step may build the head of the branch again, which must not be older
		v = l.nextVersion()
		l.change(stackChange{line: l.publish(v), intended: v, mustSucceed: true})
	}
}

// wantUntouched returns a function that checks that the stack still has its revisions, tasks and backups.
func (l *life) wantUntouched() func() {
	state := func() string {
		var ids []string
		for _, t := range l.awaitTasks(nil) {
			ids = append(ids, t.ID)
		}
		return fmt.Sprint(l.history().Newest().Number, slices.Sorted(slices.Values(ids)))
	}
	before, stored := state(), l.backups()

	return func() {
		kept := l.backups()
		lost := slices.ContainsFunc(stored, func(id string) bool { return !slices.Contains(kept, id) })
		if after := state(); after != before || lost {
			l.violates(ruleCopies, "it had %s and the backups %v, and has %s and %v", before, stored, after, kept)
		}
	}
}

func (l *life) awaitNoCopies() {
	l.await(ruleCopies, 2*time.Minute, func() string {
		all := l.Do("m1", "volume ls --nodes") + "\n" + l.Do("m1", "stack ls --format {{.Name}}")
		if strings.Contains(all, "trial") || strings.Contains(all, "-check-") {
			return "a copy is left:\n" + all
		}
		return ""
	})
}
