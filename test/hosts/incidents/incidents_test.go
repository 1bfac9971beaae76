//go:build root

package incidents

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/send"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const (
	alertAfter = 15 * time.Second
	// quietTime is how long no request must fail for a site to count as served. It is longer than visitTimeout.
	quietTime = 15 * time.Second
)

// TestIncidents runs the table. The flag -run TestIncidents/paths selects a swarm, and TestIncidents/paths/16 a row.
func TestIncidents(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	bySwarm := map[string][]incident{}
	for _, row := range incidents {
		bySwarm[row.swarm] = append(bySwarm[row.swarm], row)
	}
	for name, rows := range bySwarm {
		t.Run(name, func(t *testing.T) {
			fleet.Parallel(t)
			runSwarm(fleet.New(t), name, rows)
		})
	}
}

func runSwarm(f *fleet.Fleet, name string, rows []incident) {
	w := startSwarm(f, name)
	var shared *site
	if name != services {
		shared = w.startSite(f, "shop", shop)
	}
	var running sync.WaitGroup
	for _, row := range rows {
		run := func(f *fleet.Fleet) {
			s := shared
			if row.app != nil {
				s = w.startSite(f, "row"+row.name[:2], *row.app)
			}
			x := &trial{site: *s, incident: row}
			x.Fleet = f
			x.run()
		}
		if name == services {
			running.Go(func() { f.T.Run(row.name, func(t *testing.T) { run(f.In(t)) }) })
		} else {
			f.Step(row.name, run)
		}
	}
	running.Wait()
	if want := len(slices.DeleteFunc(rows, func(row incident) bool { return row.message == "" })); len(w.sent()) > want {
		f.T.Errorf("want %d messages in all, got:\n%s", want, describe(w.sent()...))
	}
	if name == public {
		f.Step("46-leader-lost", func(f *fleet.Fleet) { keepsAddressWithoutLeader(f, shared) })
	}
}

// trial is the run of one row.
type trial struct {
	site
	incident incident
	earlier  int // messages before it began
	began    time.Time
}

func (x *trial) run() {
	row := x.incident
	x.Eventually("all is well at first", x.noAlerts)
	x.earlier = len(x.messages())
	failedBefore, _, _ := x.failed()
	row.cause(&x.site)
	x.began = time.Now()
	if row.message == "" || row.delay > 0 {
		x.within(quietTime, "it heals", x.isServed)
		failed, _, at := x.failed()
		x.T.Logf("%s: healed after %v, %d requests failed", row.name, max(0, at.Sub(x.began)).Round(time.Second), failed-failedBefore)
	}
	if row.message != "" {
		x.awaitMessage()
	}
	if row.rebooted {
		x.inbox.Await("all", "firing rebooted m1, m2, m3")
	}
	if row.repair != nil {
		row.repair(&x.site)
		x.began = time.Now()
		x.Eventually("visitors are served after the repair", x.isServed)
	}
	if row.message == "" || row.repair != nil {
		x.Eventually("all is well again", x.noAlerts)
		if row.swarm != services {
			x.statusIs(0, "")
		}
	}
	if got, want := x.messages()[x.earlier:], min(len(row.message), 1); len(got) != want {
		x.T.Errorf("want %d messages, got:\n%s", want, describe(got...))
	}
}

func (x *trial) awaitMessage() {
	row := x.incident
	x.within(max(0, row.delay-alertAfter)+row.finding, "a message", func() string { return fleet.Wants(1, min(1, len(x.messages())-x.earlier), "messages") })
	m := x.messages()[x.earlier]
	x.T.Logf("%s: sent after %v: %s", row.name, time.Since(x.began).Round(time.Second), describe(m))
	if !regexp.MustCompile(row.message).MatchString(describe(m)) {
		x.T.Errorf("the message does not match %s", row.message)
	}
	x.statusIs(2, strings.TrimSuffix(m.Title, ", and visitors are affected"))
	if row.check != nil {
		row.check(&x.site)
	}
	time.Sleep(time.Until(x.began.Add(alertAfter + time.Minute))) // the fault lasts, so that its consequences could be sent
	if row.served {
		x.Eventually("visitors are served", x.isServed)
	}
}

// within is like Eventually, but gives up a minute and more after the delay of alerts. That limit needs a machine
// without other tests.
func (x *trial) within(more time.Duration, what string, check func() string) {
	x.Eventually(what, func() string {
		complaint := check()
		if complaint != "" && time.Since(x.began) > alertAfter+time.Minute+more {
			x.T.Fatalf("%s: %s\n%s", what, complaint, x.Try("m1", "alert ls").Out)
		}
		return complaint
	})
}

func (x *trial) isServed() string {
	if _, last, at := x.failed(); min(time.Since(at), time.Since(x.began)) < quietTime {
		return "the last failure: " + last
	}
	return ""
}

// concerns reports whether a problem counts for this row. One without a stack counts for all that run.
func (x *trial) concerns(p cluster.Problem) bool {
	return x.incident.swarm != services || p.Stack == "" || p.Stack == x.stack
}

func (x *trial) messages() []cluster.Problem {
	return slices.DeleteFunc(x.sent(), func(p cluster.Problem) bool { return !x.concerns(p) })
}

// sent returns the problems that the receiver was told of, without the reboots that causes and repairs make.
func (w *swarm) sent() (all []cluster.Problem) {
	for _, c := range w.inbox.Calls("all") {
		if c.Event == send.Firing && c.Kind != cluster.AlertRebooted {
			all = append(all, c.Problem)
		}
	}
	return all
}

func (x *trial) noAlerts() string {
	var list skepapi.AlertList
	err := x.Call("m1", http.MethodGet, "/skep/alerts", nil, &list)
	for _, a := range list.Alerts {
		if a.State != skepapi.AlertResolved && x.concerns(a.Problem) {
			return describe(a.Problem)
		}
	}
	return fleet.ErrorText(err)
}

// statusIs waits until `skep status` has an exit code and words, on a manager that no row cuts off from the leader.
func (x *trial) statusIs(exit int, words string) {
	x.Eventually("skep status", func() string {
		r := x.Try(x.nodes[len(x.nodes)/2], "status --all")
		if r.Exit != exit || !strings.Contains(strings.Join(strings.Fields(r.Out), " "), words) {
			return fmt.Sprintf("want exit %d and %q, got %+v", exit, words, r)
		}
		return ""
	})
}

func describe(all ...cluster.Problem) string {
	var lines []string
	for _, p := range all {
		lines = append(lines, p.Kind+": "+p.Title+": "+p.Reason+": "+p.Advice)
	}
	return strings.Join(lines, "\n")
}
