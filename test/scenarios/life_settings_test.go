package scenarios

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
)

// fileHostName is the host name in the Compose file.
const fileHostName = "shop.test"

// lifeSettings are what must outlast deploys, rollbacks and a removal.
type lifeSettings struct {
	added, removed []string // host names
	main           string   // if it is empty, no name redirects
	replicas       int      // of the site, where the file names none
	maintenance    bool
}

// gatewayDelay is the time that gateways have to learn of a changed host name.
const gatewayDelay = 2 * time.Second

// url returns a URL of the site that does not redirect.
func (l *life) url() string { return "http://" + cmp.Or(l.settings.main, fileHostName) + "/" }

// changeSetting runs a command that must neither make a revision nor replace a task.
func (l *life) changeSetting(line string) {
	footprint := func() string {
		var ids []string
		for _, t := range l.awaitTasks(nil) {
			ids = append(ids, t.ID)
		}
		slices.Sort(ids)

		return fmt.Sprint(l.history().Newest().Number, ids)
	}

	before := footprint()
	l.must(line)
	time.Sleep(gatewayDelay)

	if after := footprint(); after != before {
		l.violates(ruleRevision, "a setting has changed the revision and the tasks from %s to %s", before, after)
	}
}

// newHostName adds a name to l.settings, and returns it.
func (l *life) newHostName() string {
	l.newest++
	name := fmt.Sprintf("n%d.%s", l.newest, fileHostName)
	l.settings.added = append(l.settings.added, name)

	return name
}

func (l *life) addHostName() {
	l.changeSetting(anyOf(l, "stack set shop --host-name-add ", "service update -d shop_web --http-host-add ") + l.newHostName())
}

func (l *life) addHostNameDuringDeploy() {
	v := l.nextVersion()
	v.flaw, v.migration = anyOf(l, "", siteAnswers500), anyOf(l, "", byJob, byHook)

	l.change(stackChange{line: l.publish(v), intended: v, mustSucceed: v.flaw == "", meanwhile: func() {
		time.Sleep(l.moment())
		l.must("stack set shop --host-name-add " + l.newHostName())
		time.Sleep(gatewayDelay)
	}})
}

// removeHostName removes an added name, and perhaps returns to a revision from the time when the stack had it.
func (l *life) removeHostName() {
	s := &l.settings
	if len(s.added) == 0 {
		l.addHostName()
		l.deployGoodVersion()
	}

	name := anyOf(l, s.added...)
	line := anyOf(l, "stack set shop --host-name-rm ", "service update -d shop_web --http-host-rm ")
	if name == s.main { // only this command also ends the redirects
		line, s.main = "stack set shop --host-name-rm ", ""
	}

	s.added = slices.DeleteFunc(s.added, func(other string) bool { return other == name })
	s.removed = append(s.removed, name)
	l.changeSetting(line + name)

	if l.oneIn(2) {
		l.rollBack()
	}
}

func (l *life) changeMainName() {
	if len(l.settings.added) == 0 {
		l.addHostName()
	}

	names := append([]string{"", fileHostName}, l.settings.added...)
	l.settings.main = anyOf(l, slices.DeleteFunc(names, func(name string) bool { return name == l.settings.main })...)
	l.changeSetting("stack set shop --main-host-name=" + l.settings.main)
}

// scale does nothing if the file names the replicas, since that would be a change by hand.
func (l *life) scale() {
	if l.live.replicas > 0 {
		return
	}

	l.settings.replicas = 3 - l.settings.replicas // 1 or 2
	l.must(fmt.Sprint("service scale shop_web=", l.settings.replicas))
	l.awaitTasks(nil)
}

// maintain takes another step during a maintenance.
func (l *life) maintain() {
	l.settings.maintenance = true
	l.changeSetting("stack maintenance shop on")
	l.perhapsFault()

	anyOf(l, l.deployGoodVersion, l.deployBrokenVersion, l.changeValues, l.rollBack, l.undoHarmfulMigration, l.removeAndReturn)()
	l.checkVisitors()
	l.checkShown()

	l.settings.maintenance = false
	l.changeSetting("stack maintenance shop off")
}

// checkHostNames asks a gateway for each name that the stack has or has had.
func (l *life) checkHostNames() {
	s := l.settings
	for _, name := range append([]string{fileHostName}, s.added...) {
		a := visitors.Get(l.Fleet, l.dataNode(), "http://"+name+"/")

		good := l.gave(l.live, a)
		if s.main != "" && s.main != name {
			good = a.Status == http.StatusMovedPermanently && a.Header.Get("Location") == l.url()
		}
		if !good {
			l.violates(ruleVisitors, "the main name is %q, and a request for %s was %v", s.main, name, a)
		}
	}

	for _, name := range s.removed {
		if a := visitors.Get(l.Fleet, l.dataNode(), "http://"+name+"/"); a.Status != http.StatusNotFound {
			l.violates(ruleVisitors, "%s is removed, and a request was %v", name, a)
		}
	}
}
