package scenarios

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
)

// The rules of a life. A failure begins with the text of its rule.
const (
	ruleVisitors = "rule 1 (visitors get the intended version after exit code 0, and otherwise the former one)"
	ruleRevision = "rule 2 (the stack runs one whole revision, whose tasks can be started again)"
	ruleWrites   = "rule 3 (an acknowledged write is there, unless a command has named its loss)"
	ruleShown    = "rule 4 (what stack set, history and status show is what runs)"
	ruleMarkers  = "rule 5 (no value and no output of a task gets to the role read, or to a receiver without --logs)"
	ruleConfined = "rule 6 (a confined client is still confined, and a closed site is still closed)"
	rulePurged   = "rule 7 (after a purge, nothing is left but backups)"
	ruleCopies   = "rule 8 (a copy has the data, and changes neither its source nor the backups of that)"
)

// ofShop is the query for the objects of the stack.
const ofShop = `?filters={"label":["` + cluster.LabelStack + `=shop"]}`

// lifeRules are checked after each step, in this order. life.change also checks the first rule during each command. The
// fifth is also checked by life.run and life.searchRoutesAndPages, and the last two by the steps that purge and copy.
var lifeRules = []func(*life){
	(*life).checkVisitors, (*life).checkHostNames, (*life).checkRevision, (*life).checkWrites, (*life).checkKeptFiles,
	(*life).checkShown, (*life).checkMessages, (*life).checkConfined, (*life).checkAllowList,
}

func (l *life) checkRules() {
	l.followWatches()
	for _, check := range lifeRules {
		check(l)
	}
}

func (l *life) violates(rule, format string, args ...any) {
	l.t.Helper()
	history, tasks := l.Try("m1", "stack history shop"), l.Try("m1", "stack ps --no-trunc shop")
	l.t.Fatalf("%s: %s\n%s%s", rule, fmt.Sprintf(format, args...), history.Out, tasks.Out)
}

// await waits until complain returns "", and otherwise fails a rule.
func (l *life) await(rule string, patience time.Duration, complain func() string) {
	l.t.Helper()
	for began := time.Now(); ; time.Sleep(time.Second + time.Since(began)/4) {
		complaint := complain()
		if complaint == "" {
			return
		}
		if time.Since(began) > patience {
			l.violates(rule, "%s", complaint)
		}
	}
}

// stackChange is a command that may change what the stack runs.
type stackChange struct {
	line      string
	meanwhile func() // may be nil
	socket    string // if it is empty, root runs the command

	// intended is what it asks for. If goesBack is set, the command chooses that among the revisions that have served.
	intended appVersion
	goesBack bool
	// mustSucceed means that only a fault is a reason for it to fail.
	mustSucceed bool
	// stops means that it stops the site on purpose, and interrupts that meanwhile causes a fault.
	stops, interrupts bool
}

// change runs a command under steady requests, updates what the user expects from its exit code and output, and reports
// whether it has succeeded.
func (l *life) change(c stackChange) bool {
	former, traffic := l.live, l.visit()
	r := l.runAt(cmp.Or(c.socket, l.Socket("m1")), c.line, c.meanwhile)

	h := l.history()
	if c.goesBack {
		c.intended = l.returnTo(h.Newest().BackTo)
	}
	if r.Exit == 0 {
		l.live = c.intended
		l.excuseLosses(r.Out)
	}
	if h.Live().Phase.Serves() { // that may be an undo
		l.served[h.Live().Number] = l.live
	}
	if values := h.Get(h.Live().Number - 1); values.Cause == cluster.ByValues && h.Live().Cause == cluster.ByRestart && values.Phase.Serves() {
		l.served[values.Number] = l.live // a restart may have made both
	}

	broken := c.intended.flaw != "" && c.intended.flaw != failsVisitors
	if r.Exit == 0 && broken {
		l.violates(ruleVisitors, "the exit code is 0, although %s", c.intended.flaw)
	}
	if r.Exit != 0 && c.mustSucceed && !c.interrupts {
		l.violates(ruleVisitors, "a good change has failed:\n%s", r.Out)
	}

	if c.interrupts {
		l.awaitRecovery()
	}
	l.checkVisitors()
	l.checkAnswers(traffic.Stop(), former, c)

	return r.Exit == 0
}

// checkAnswers checks what visitors have got during a change.
func (l *life) checkAnswers(answers visitors.Answers, former appVersion, c stackChange) {
	for _, a := range answers {
		switch {
		case l.gave(former, a), l.gave(c.intended, a):
		case a.Version == "" && (c.stops || c.interrupts): // the gateway had no task, or was down itself
		default:
			l.violates(ruleVisitors, "between %s and %s, a request was %v", former.name(), c.intended.name(), a)
		}
	}
}

// gave reports whether an answer is one that a visitor may get while a version runs.
func (l *life) gave(v appVersion, a visitors.Answer) bool {
	if l.settings.maintenance {
		return a.Status == http.StatusServiceUnavailable && strings.Contains(a.Text, plainMaintenancePage)
	}

	return a.Version == v.name() && (a.Status == http.StatusOK || v.flaw == failsVisitors)
}

// followWatches expects the former version again if a watch has reported an undo of the live one.
func (l *life) followWatches() {
	h := l.history()
	undo := h.Newest()
	if undo.Cause != cluster.ByAutoRollback || !h.Get(undo.RollsBack).FailedWith(cluster.FailedRegression) {
		return
	}

	failed, known := l.served[undo.RollsBack]
	if !known { // an earlier call has seen it
		return
	}
	if failed.flaw == "" {
		l.violates(ruleVisitors, "a watch has undone the good version %s", failed.name())
	}

	l.note("  a watch has undone %s", failed.name())
	delete(l.served, undo.RollsBack)
	l.live = l.served[undo.BackTo]
	l.served[undo.Number] = l.live
	l.awaitHistory("the undo", func(h cluster.History) bool { return h.Current().Number == 0 })
}

// checkVisitors asks each gateway for as many pages as the site has tasks.
func (l *life) checkVisitors() {
	for _, node := range l.nodes {
		for range l.replicas() {
			if a := visitors.Get(l.Fleet, node, l.url()); !l.gave(l.live, a) {
				l.violates(ruleVisitors, "want %s, and a request was %v", l.live.name(), a)
			}
		}
	}
}

// awaitRecovery waits after a fault until the stack has its tasks, and each gateway reaches one.
func (l *life) awaitRecovery() {
	time.Sleep(3 * time.Second) // until then, the managers may not know of the fault
	l.awaitTasks(nil)

	for _, node := range l.nodes {
		l.Eventually(ruleVisitors+": after a fault", func() string {
			a := visitors.Visitor{URL: l.url(), Patience: 5 * time.Second}.Send(l.Fleet, node)
			if a.Version == "" && !l.gave(l.live, a) {
				return a.String()
			}
			return ""
		})
	}
}

// checkRevision compares the services with the live revision, and their tasks with the live version. Once for each
// revision it kills all tasks, and waits for new ones.
func (l *life) checkRevision() {
	if r := l.Try("m1", "stack diff --last-deploy --exit-code shop"); r.Exit != 0 {
		l.violates(ruleRevision, "the services differ from the live revision:\n%s%s", r.Out, r.Err)
	}

	tasks := l.awaitTasks(nil)
	live := l.history().Live().Number
	if live == l.restarted { // a watch would take a second round for a crash loop
		return
	}
	l.restarted = live
	l.awaitUpdates()

	nodes := l.Nodes("m1")
	for _, t := range tasks {
		node := nodes[slices.IndexFunc(nodes, func(n swarm.Node) bool { return n.ID == t.NodeID })].Description.Hostname
		if err := l.Call(node, "POST", "/containers/"+t.Status.ContainerStatus.ContainerID+"/kill", nil, nil); err != nil {
			l.violates(ruleRevision, "a running task has no container: %v", err)
		}
	}

	l.awaitTasks(tasks)
	l.checkVisitors()
}

// awaitUpdates waits until no update is monitored any more, since the end of a task would fail that.
func (l *life) awaitUpdates() {
	for began := time.Now(); ; time.Sleep(time.Second) {
		var services []swarm.Service
		err := l.Call("m1", "GET", "/services"+ofShop, nil, &services)
		unfinished := slices.IndexFunc(services, func(s swarm.Service) bool { // a failed job shows as a paused update
			return s.UpdateStatus != nil && s.UpdateStatus.CompletedAt == nil && s.Spec.Mode.ReplicatedJob == nil
		})
		if err == nil && unfinished < 0 {
			return
		}

		if time.Since(began) > 3*time.Minute {
			l.violates(ruleRevision, "an update does not end: %v\n%s", err, l.Try("m1", "service inspect --pretty shop_web").Out)
		}
	}
}

// awaitTasks waits until the stack runs exactly the tasks of the live version, none of which is among stopped, and
// returns them.
func (l *life) awaitTasks(stopped []swarm.Task) (tasks []swarm.Task) {
	for began := time.Now(); ; time.Sleep(time.Second) {
		var complaint string
		if tasks, complaint = l.runningTasks(); complaint == "" {
			isStopped := func(t swarm.Task) bool {
				return slices.ContainsFunc(stopped, func(s swarm.Task) bool { return s.ID == t.ID })
			}
			if !slices.ContainsFunc(tasks, isStopped) {
				return tasks
			}
			complaint = "a stopped task still counts as running"
		}

		if time.Since(began) > 3*time.Minute {
			l.violates(ruleRevision, "%s", complaint)
		}
	}
}

// runningTasks returns the running tasks of the stack's services, and how they differ from those of the live version.
func (l *life) runningTasks() (running []swarm.Task, complaint string) {
	var services []swarm.Service
	var tasks []swarm.Task
	for path, out := range map[string]any{"/services": &services, "/tasks": &tasks} {
		if err := l.Call("m1", "GET", path+ofShop, nil, out); err != nil {
			return nil, err.Error()
		}
	}

	counts := map[string]int{}
	for _, s := range services {
		if cluster.Job(&s.Spec) {
			continue
		}

		counts[s.Spec.Name] = 0
		for _, t := range tasks {
			if t.ServiceID != s.ID || t.Status.State != swarm.TaskStateRunning {
				continue
			}
			if t.DesiredState != swarm.TaskStateRunning {
				return nil, "a task of " + s.Spec.Name + " does not stop"
			}
			if c := t.Spec.ContainerSpec; !l.live.describes(s.Spec.Name, c) {
				return nil, fmt.Sprintf("want %+v, and %s runs %+v", l.live, s.Spec.Name, c)
			}

			counts[s.Spec.Name]++
			running = append(running, t)
		}
	}

	if !maps.Equal(counts, l.tasks()) {
		return nil, fmt.Sprintf("want the tasks %v, got %v", l.tasks(), counts)
	}

	return running, ""
}

// describes reports whether the container of a service's task is that of the version.
func (v appVersion) describes(service string, c *swarm.ContainerSpec) bool {
	if service == "shop_db" {
		return c.Mounts[0].Source == "shop_"+v.volume
	}

	image, _, _ := strings.Cut(c.Image, "@")
	hasKey := c.Labels["key"] == v.values.key && strings.Contains(strings.Join(c.Args, " "), "true "+v.values.key+";")

	return image == fmt.Sprint("busybox:v", v.number) && slices.Contains(c.Env, "COLOR="+v.values.color) && hasKey
}

// dataRow is an acknowledged write.
type dataRow struct {
	id      string
	written time.Time
}

// checkWrites reads the rows through the database's task, and writes another.
func (l *life) checkWrites() {
	l.lastRow++
	id := "row" + strconv.Itoa(l.lastRow)

	r := l.Try("m1", "exec shop_db.1 sh -c", "cat /d/rows; echo "+id+" >>/d/rows")
	if r.Exit != 0 {
		l.violates(ruleWrites, "the database does not answer: %s", r.Err)
	}

	stored := strings.Fields(r.Out)
	for _, row := range l.rows {
		if !slices.Contains(stored, row.id) {
			l.violates(ruleWrites, "%s is gone, and the database has %v", row.id, stored)
		}
	}

	l.note("  %s is written", id)
	l.rows = append(l.rows, dataRow{id, time.Now()})
	time.Sleep(time.Second) // commands name losses to the second
}

// The sentences by which commands name a loss.
var (
	lossOfWrites = regexp.MustCompile(`(?:shop_db gives up its writes since|shop_db.*without what was written after|Restoring shop_db from backup \w+ of) (.* UTC)`)
	lossOfVolume = regexp.MustCompile(`service shop_db: (a new volume \w+ takes the place of|its volume \w+ is no longer mounted)`)
)

// excuseLosses forgets the rows whose loss the output of a command names.
func (l *life) excuseLosses(output string) {
	if lossOfVolume.MatchString(output) {
		l.rows = nil
	}

	if match := lossOfWrites.FindStringSubmatch(output); match != nil {
		since, err := time.Parse(cluster.BackupTime, match[1])
		if err != nil {
			l.t.Fatal(err)
		}
		l.rows = slices.DeleteFunc(l.rows, func(row dataRow) bool { return !row.written.Before(since) })
	}
}
