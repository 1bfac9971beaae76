package scenarios

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// lifeStep is something that a user does to a stack. Its weight says how often it is chosen.
type lifeStep struct {
	name   string
	weight int
	run    func(*life)
}

var lifeSteps = []lifeStep{
	{"deploy", 8, (*life).deployGoodVersion},
	{"deploy a broken version", 8, (*life).deployBrokenVersion},
	{"deploy a version that only a watch finds broken", 1, (*life).deployWatchedFailure},
	{"remove or add a service", 4, (*life).toggleWorker},
	{"change a value", 5, (*life).changeValue},
	{"restart", 4, (*life).restart},
	{"roll back", 7, (*life).rollBack},
	{"roll back with data", 3, (*life).rollBackWithData},
	{"undo a harmful migration", 4, (*life).undoHarmfulMigration},
	{"migrate without the backup target", 3, (*life).migrateWithoutTarget},
	{"give the database a new volume", 4, (*life).swapVolume},
	{"cancel a deploy", 5, (*life).cancelDeploy},
}

func (l *life) chooseStep() lifeStep {
	var lots []lifeStep
	for _, step := range lifeSteps {
		lots = append(lots, slices.Repeat([]lifeStep{step}, step.weight)...)
	}

	return anyOf(l, lots...)
}

func anyOf[T any](l *life, all ...T) T { return all[l.IntN(len(all))] }

// deploy returns the change that deploys a version. Sometimes a fault happens during it.
func (l *life) deploy(v appVersion) stackChange {
	return l.perhapsDisturb(stackChange{line: l.publish(v), intended: v})
}

func (l *life) perhapsDisturb(c stackChange) stackChange {
	if !l.oneIn(3) {
		return c
	}

	c.interrupts = true
	c.meanwhile = func() {
		time.Sleep(l.moment())
		l.fault()
	}

	return c
}

func (l *life) deployGoodVersion() {
	v := l.nextVersion()
	v.migration = anyOf(l, "", "", byJob, byHook)

	c := l.deploy(v)
	c.mustSucceed = true
	l.change(c)
}

func (l *life) deployBrokenVersion() {
	v := l.nextVersion()
	v.flaw = anyOf(l, siteCrashes, siteCrashes, siteAnswers500, workerCrashes, migrationFails)
	v.migration = anyOf(l, "", "", byJob, byHook)
	v.worker = v.flaw == workerCrashes || l.oneIn(2)
	if v.flaw == migrationFails {
		v.migration = anyOf(l, byJob, byHook)
	}

	l.change(l.deploy(v))
}

func (l *life) deployWatchedFailure() {
	traffic := l.visit()
	defer traffic.Stop()
	time.Sleep(20 * time.Second) // the watch compares with these requests

	v := l.nextVersion()
	v.flaw = failsVisitors
	l.change(stackChange{line: l.publish(v), intended: v})

	l.awaitHistory("the end of the watch", func(h cluster.History) bool { return h.Current().Number == 0 })
}

func (l *life) toggleWorker() {
	v := l.nextVersion()
	v.worker = !v.worker

	c := l.deploy(v)
	c.mustSucceed = true
	l.change(c)
}

func (l *life) changeValue() {
	l.newest++
	l.color = fmt.Sprint("color", l.newest)
	l.Do("m1", "stack set shop COLOR="+l.color)

	c := stackChange{line: "stack redeploy --current shop", intended: l.live, mustSucceed: true}
	c.intended.color = l.color
	if l.repository == nil {
		c.line = l.publish(c.intended)
	}

	l.change(l.perhapsDisturb(c))
}

func (l *life) restart() {
	l.change(l.perhapsDisturb(stackChange{line: "stack restart shop", intended: l.live, mustSucceed: true}))
}

func (l *life) rollBack() {
	c := stackChange{line: "stack rollback shop", goesBack: true}
	if l.oneIn(2) {
		number := anyOf(l, slices.Sorted(maps.Keys(l.served))...)
		c = stackChange{line: fmt.Sprint("stack rollback shop ", number), intended: l.served[number]}
	}

	l.change(l.perhapsDisturb(c))
}

func (l *life) rollBackWithData() {
	l.change(l.perhapsDisturb(stackChange{line: "stack rollback --data --yes shop", goesBack: true, stops: true}))
}

// undoHarmfulMigration deletes all rows by a migration, so that only its restore point has them.
func (l *life) undoHarmfulMigration() {
	back := stackChange{line: fmt.Sprint("stack rollback --data --yes shop ", l.liveNumber()), intended: l.live, stops: true}

	v := l.nextVersion()
	v.migration, v.harmful = byJob, true
	c := stackChange{line: l.publish(v), intended: v, mustSucceed: true}
	if l.oneIn(2) {
		bringBack := l.takeTargetAway()
		c.meanwhile = func() {
			time.Sleep(20 * time.Second)
			bringBack()
		}
	}
	l.change(c)

	if l.oneIn(4) { // until it has the backup, a rollback must not stop the site
		bringBack := l.takeTargetAway()
		l.change(stackChange{line: back.line, intended: back.intended})
		bringBack()
	}

	l.change(back)
	maps.DeleteFunc(l.served, func(_ int, v appVersion) bool { return v.harmful }) // no user would return to it
}

// liveNumber returns the number of the last revision that has served and is no restart.
func (l *life) liveNumber() int {
	return l.history().Find(func(r *cluster.Revision) bool { return r.Phase.Serves() && r.Cause != cluster.ByRestart }).Number
}

// migrateWithoutTarget cancels a deploy that waits for its restore point or, rarely, waits for its hold and accepts that.
func (l *life) migrateWithoutTarget() {
	defer l.takeTargetAway()()

	v := l.nextVersion()
	v.migration = anyOf(l, byJob, byHook)
	c := stackChange{line: l.publish(v), intended: v}

	if l.oneIn(10) {
		if l.repository == nil {
			c.line += " --timeout 0"
		}
		l.change(c)
		l.change(stackChange{line: "stack accept shop", intended: v, mustSucceed: true})
		return
	}

	c.meanwhile = func() {
		time.Sleep(15 * time.Second)
		l.run("stack cancel shop", nil)
	}
	l.change(c)
}

// swapVolume deploys a risk to data, and accepts it, cancels it or leaves it held.
func (l *life) swapVolume() {
	v := l.nextVersion()
	v.volume = fmt.Sprint("data", v.number)
	line := l.publish(v)
	if l.change(stackChange{line: line, intended: v}) {
		return // the third rule judges that
	}

	switch choice := l.IntN(4); {
	case choice == 0:
	case l.repository == nil: // the command has submitted nothing
		l.change(stackChange{line: line + " --yes", intended: v, mustSucceed: true})
	case choice == 1:
		l.change(stackChange{line: "stack cancel shop", intended: l.live, mustSucceed: true})
	default:
		l.change(stackChange{line: "stack accept shop", intended: v, mustSucceed: true})
	}
}

func (l *life) cancelDeploy() {
	v := l.nextVersion()
	v.migration = anyOf(l, "", byJob, byHook)

	l.change(stackChange{line: l.publish(v), intended: v, meanwhile: func() {
		time.Sleep(l.moment())
		l.run("stack cancel shop", nil)
	}})
}
