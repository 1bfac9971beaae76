package gateways

import (
	"context"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

const (
	// maxSurveyPause is the longest time between two looks at a service whose ports are closed, or whose site fails.
	maxSurveyPause = time.Minute
	// surveysAtOnce bounds the work after an election, when all services need a survey.
	surveysAtOnce = 8
)

// surveys plans the looks at running versions, which give the next update its findings. A service gets one when it has
// a new version or the swarm a new leader, until its ports are open and its pages known.
type surveys struct {
	checker  *Checker
	services reconcile.ServiceChanges
	due      map[string]bool // ids of the services that may need one
}

// plan returns the work for the services that need a survey. changed are the tasks that have changed.
func (p *surveys) plan(v store.View, changed []*cluster.Task) map[string]func(context.Context) {
	_, gone := p.services.Since(v)
	for _, s := range gone {
		p.checker.findings.forget(s.ID)
	}
	for _, t := range changed {
		p.due[t.ServiceID] = true
	}

	work := map[string]func(context.Context){}
	for id := range p.due {
		if p.checker.surveyOf(v, id).task == nil {
			delete(p.due, id)
			continue
		}
		work["survey "+id] = func(ctx context.Context) { p.checker.runSurvey(ctx, id) }
	}

	return work
}

// survey says what is not known of a task with visitors. If task is nil, there is nothing to find out.
type survey struct {
	task         *cluster.Task
	ports, pages bool
}

func (c *Checker) surveyOf(v store.View, serviceID string) survey {
	s := v.Service(serviceID)
	if s == nil || cluster.Job(s.Spec) || slot.ScheduleOf(s) != nil {
		return survey{}
	}

	// The pages of another site are asked for when they are needed, since its old tasks still run then.
	stopsFirst := !cluster.StartsFirst(s.Spec) && slot.IsSite(v, s) && checkedURL(v, s.ID) != ""
	if !stopsFirst && len(slot.TCPPorts(s.Spec)) == 0 {
		return survey{}
	}

	tasks := v.TasksOf(s.ID)
	at := slices.IndexFunc(tasks, func(t *cluster.Task) bool { return hasVisitors(v, t) })
	if at < 0 {
		return survey{}
	}

	t, found := tasks[at], c.findings.of(s.ID)
	crawled := v.Task(found.crawl.task)
	next := survey{
		ports: len(portsOf(v, t)) > 0 && found.openIn != t.SpecVersion,
		pages: stopsFirst && (crawled == nil || !crawled.Active()),
	}
	if next.ports || next.pages {
		next.task = t
	}

	return next
}

// runSurvey looks at a service until nothing is left to find out. Meanwhile it reports the ports that stay closed.
func (c *Checker) runSurvey(ctx context.Context, serviceID string) {
	var name string
	defer func() { c.findings.reportClosed(name, "") }()

	for began := time.Now(); ; {
		v := c.calls.Store.View()
		next := c.surveyOf(v, serviceID)
		if next.task == nil {
			return
		}
		name = v.Service(serviceID).Spec.Name

		switch closed, err := c.look(ctx, v, next); {
		case err != nil: // what was reported stays
		case len(closed) == 0:
			c.findings.reportClosed(name, "")
		case time.Since(began) >= portWait:
			c.findings.reportClosed(name, summary(closed))
		}

		if !reconcile.Sleep(ctx, min(250*time.Millisecond+time.Since(began)/10, maxSurveyPause)) {
			return
		}
	}
}

// look makes one attempt at a survey, and returns the ports that are closed.
func (c *Checker) look(ctx context.Context, v store.View, s survey) ([]ClosedPort, error) {
	select {
	case c.surveying <- struct{}{}:
		defer func() { <-c.surveying }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	if s.pages {
		_ = c.crawlServing(ctx, v, s.task) // it is repeated, and the site's visits report a failure
	}
	if !s.ports {
		return nil, nil
	}

	return c.surveyPorts(ctx, v, s.task)
}
