package scenarios

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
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
	{"change values", 8, (*life).changeValues},
	{"store values", 2, (*life).storeValues},
	{"apply a bad value", 4, (*life).applyBadValue},
	{"restart", 4, (*life).restart},
	{"roll back", 7, (*life).rollBack},
	{"roll back with data", 3, (*life).rollBackWithData},
	{"undo a harmful migration", 4, (*life).undoHarmfulMigration},
	{"migrate without the backup target", 3, (*life).migrateWithoutTarget},
	{"give the database a new volume", 4, (*life).swapVolume},
	{"close the site, and open it by mistake", 3, (*life).dropAllowList},
	{"keep a database that is in a container", 3, (*life).keepDatabase},
	{"recover the database's server", 5, (*life).recoverServer},
	{"restore the stack to a time", 2, (*life).restoreToTime},
	{"copy the stack", 4, (*life).copyStack},
	{"promote a tested version", 4, (*life).promote},
	{"check the backups", 2, (*life).checkBackups},
	{"cancel a deploy", 5, (*life).cancelDeploy},
	{"replace a deploy during its hook", 3, (*life).replaceDuringHook},
	{"add a host name", 2, (*life).addHostName},
	{"add a host name during a deploy", 3, (*life).addHostNameDuringDeploy},
	{"remove a host name", 3, (*life).removeHostName},
	{"change the main name", 2, (*life).changeMainName},
	{"scale", 2, (*life).scale},
	{"maintain", 5, (*life).maintain},
	{"remove, and deploy again", 5, (*life).removeAndReturn},
	{"purge, and begin again", 4, (*life).purgeAndReturn},
	{"seal or unseal", 5, (*life).toggleSeal},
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
	v.flaw = anyOf(l, siteCrashes, siteCrashes, siteAnswers500, siteUnhealthy, workerCrashes, migrationFails)
	if !v.allowList && l.oneIn(5) { // the check follows no link behind an allow list
		v.flaw = linkIsBroken
	}
	v.migration = anyOf(l, "", "", byJob, byHook)
	v.worker = v.flaw == workerCrashes || l.oneIn(2)
	if v.flaw == migrationFails {
		v.migration = anyOf(l, byJob, byHook)
	}

	c := l.deploy(v)
	if !c.interrupts && l.oneIn(2) { // some messages are shown only until the undo
		c.meanwhile = func() {
			time.Sleep(3*time.Second + l.moment())
			l.searchRoutesAndPages()
		}
	}
	l.change(c)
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

// restart applies the pending values too, unless one of them has failed before.
func (l *life) restart() {
	c := stackChange{line: "stack restart shop", intended: l.live, mustSucceed: true}
	if l.stored == l.live.values || strings.Contains(l.Do("m1", "stack set shop"), "was rolled back") {
		l.change(l.perhapsDisturb(c))
		return
	}

	c.intended.values = l.stored
	l.change(c) // it makes two revisions, so after a fault neither the intended nor the former one need run
}

func (l *life) rollBack() {
	c := stackChange{line: "stack rollback shop", goesBack: true}
	if l.oneIn(2) {
		number := anyOf(l, slices.Sorted(maps.Keys(l.served))...)
		c = stackChange{line: fmt.Sprint("stack rollback shop ", number), intended: l.returnTo(number)}
	}

	l.change(l.perhapsDisturb(c))
}

// returnTo returns what must run after a rollback: the code of a revision, with the values that run.
func (l *life) returnTo(number int) appVersion {
	v := l.served[number]
	v.values = l.live.values

	return v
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
	back.intended.values = l.live.values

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

// dropAllowList deploys a version without the site's allow list, and perhaps accepts that by its code.
func (l *life) dropAllowList() {
	if v := l.nextVersion(); !v.allowList {
		v.allowList = true
		l.change(stackChange{line: l.publish(v), intended: v, mustSucceed: true})
	}

	v := l.nextVersion()
	v.allowList = false
	line := l.publish(v)

	careless, careful := line, "stack accept shop"
	if l.repository == nil {
		careless += anyOf(l, "", " --accept login-removed")
		careful = line + " --accept allow-list-removed"
	}
	if l.change(stackChange{line: careless, intended: v}) {
		l.violates(ruleConfined, "a deploy has opened the site, and nobody has accepted that")
	}

	if l.oneIn(2) {
		l.change(stackChange{line: careful, intended: v, mustSucceed: true})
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

// replaceDuringHook cancels a deploy while its hook runs, and at once deploys another version.
func (l *life) replaceDuringHook() {
	traffic := visitors.Visitor{URL: l.url(), Every: 250 * time.Millisecond, Patience: 3 * time.Minute}.Start(l.Fleet, "m1")

	cancelled := l.nextVersion()
	cancelled.migration, cancelled.slow = byHook, true
	first := l.publish(cancelled)

	next, former := l.nextVersion(), l.live
	next.migration = anyOf(l, "", byHook)
	c := stackChange{intended: next, mustSucceed: true}

	l.run(first, func() {
		l.awaitHistory("the hook", func(h cluster.History) bool { return h.Newest().Phase == cluster.Migrating })
		time.Sleep(l.moment() / 4)

		c.line = l.publish(next)
		l.run("stack cancel shop", func() {
			time.Sleep(200 * time.Millisecond)
			l.change(c)
		})
	})
	l.checkAnswers(traffic.Stop(), former, c)
}
