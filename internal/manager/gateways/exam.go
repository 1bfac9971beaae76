package gateways

import (
	"context"
	"errors"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// unknownLimit is how long an update waits for evidence before it fails.
const unknownLimit = 2 * CheckLimit

// outcome is one of the three results of a check.
type outcome int

const (
	unknown outcome = iota // there is no evidence, or it has yet to be confirmed
	failed
	passed
)

// result is the result of one attempt. Unless that has passed, text says why, and limit how long it may be repeated.
type result struct {
	outcome outcome
	text    string
	limit   time.Duration
}

func noEvidence(err error) result {
	return result{unknown, "the check had no result: " + err.Error(), unknownLimit}
}

// exam compares a new task of an update with the running version, in several attempts.
type exam struct {
	checker *Checker
	began   time.Time

	excused bool   // the last answer was bad, and so was that of the running version
	telling Answer // the last answer, unless that was silence
	links   linkExam
}

func (e *exam) attempt(ctx context.Context, v store.View, t *cluster.Task) result {
	s := v.Service(t.ServiceID)
	if !slot.Checked(v, s) {
		return result{outcome: passed}
	}

	if slot.IsSite(v, s) {
		if r := e.compareSite(ctx, v, t); r.outcome != passed {
			return r
		}
	}

	return e.comparePorts(ctx, v, t)
}

// compareSite checks the first page of a site and, at the first task of a version, the pages that it leads to.
func (e *exam) compareSite(ctx context.Context, v store.View, t *cluster.Task) result {
	req := siteRequest{task: t, node: checkingNode(v, t), pages: e.links.next()}
	crawled := e.checker.findings.of(t.ServiceID).crawl.version == t.SpecVersion
	req.crawl = !crawled && !rollsBack(v, v.Service(t.ServiceID))

	answer, err := e.checker.checkTask(ctx, v, req)
	switch {
	case hasNoSite(err): // a revision says so
		return result{outcome: passed}
	case err != nil:
		return noEvidence(err)
	}

	if r := e.compareFirstPage(ctx, v, t, answer); r.outcome != passed || !req.crawl {
		return r
	}

	return e.compareLinks(ctx, v, req, answer)
}

// rollsBack reports whether a service returns to an earlier version. A link that was broken then must not prevent that.
func rollsBack(v store.View, s *cluster.Service) bool {
	if s.Update != nil && s.Update.State == swarm.UpdateStateRollbackStarted {
		return true
	}

	current := store.History(v, s.Spec.Labels[cluster.LabelStack]).Current()
	return current.BackTo != 0 && current.Phase.UnderWay()
}

func (e *exam) compareFirstPage(ctx context.Context, v store.View, t *cluster.Task, answer Answer) result {
	if answer.End != feed.VisitUnanswered || e.telling.End == "" {
		e.telling = answer
	}
	if answer.Grade() == Works && !answer.GRPC {
		return result{outcome: passed}
	}

	running := e.runningAnswer(ctx, v, t.ServiceID)
	if answer.GRPC && !running.GRPC && isPage(running.Visit) {
		return result{failed, answer.URL + " answers only gRPC, and the running version has a page there", CheckLimit}
	}

	// One error of the running version may be chance, so it must show twice in a row.
	noWorse, confirmed := answer.Grade() >= e.gradeToMatch(v, t.ServiceID), e.excused
	e.excused = noWorse

	switch {
	case answer.Grade() == Works, noWorse && confirmed:
		return result{outcome: passed}
	case noWorse:
		return result{unknown, e.telling.failure(), unknownLimit}
	case e.telling.Grade() == Missing:
		return result{failed, e.telling.String() + ", unlike the running version " +
			"(if the page is gone on purpose, answer with 410 or a redirect)", answer.Limit()}
	}

	return result{failed, e.telling.failure(), answer.Limit()}
}

// runningAnswer returns the answer of the oldest task with visitors, or a zero one, and records it.
func (e *exam) runningAnswer(ctx context.Context, v store.View, serviceID string) Answer {
	t, err := oldestServing(v, serviceID)
	if err != nil {
		return Answer{}
	}

	// A closed port says nothing, since the update may have changed the port of the route. Nor does silence, since
	// the task may have gone with a reboot that the leader has yet to learn of.
	answer, err := e.checker.checkTask(ctx, v, siteRequest{task: t})
	if err != nil || answer.Grade() == Closed || answer.End == feed.VisitUnanswered {
		return Answer{}
	}
	e.checker.visits.remember(serviceID, answer)

	return answer
}

// gradeToMatch returns the grade that a new task needs, which a closed port never has. An answer that was cut short
// lowers it only for a rollback, and for a site that is not known to have done better.
func (e *exam) gradeToMatch(v store.View, serviceID string) Grade {
	grade := e.checker.LastGrade(v, serviceID)
	if !rollsBack(v, v.Service(serviceID)) {
		_, whole := e.checker.visits.lastAnswers(serviceID)
		grade = gradeAfter(v, serviceID, whole, grade)
	}

	return max(grade, Broken)
}

// compareLinks judges the crawl in an answer to req, and records it once it has passed.
func (e *exam) compareLinks(ctx context.Context, v store.View, req siteRequest, answer Answer) result {
	t := req.task
	e.links.note(answer)

	if e.links.firstError() != "" {
		running, err := e.runningPages(ctx, v, req)
		if err != nil {
			return noEvidence(err)
		}
		e.links.compare(running)
	}

	r := e.links.result(time.Since(e.began))
	if r.outcome == passed {
		e.checker.findings.setCrawl(t.ServiceID, e.links.record(t))
	}

	return r
}

// runningPages returns what the running version answers for the suspects, and its assets. If it has had to stop, or
// does not give its first page, that is what was last seen of it.
func (e *exam) runningPages(ctx context.Context, v store.View, req siteRequest) ([]feed.Page, error) {
	serviceID := req.task.ServiceID
	t, err := oldestServing(v, serviceID)
	if err != nil {
		return e.lastPages(v.Service(serviceID))
	}

	req.task, req.pages = t, e.links.suspects()
	answer, err := e.checker.checkTask(ctx, v, req)
	switch {
	case err != nil:
		return nil, err
	case answer.Crawl == nil, answer.End == feed.VisitClosed, answer.isCutShort():
		return e.lastPages(v.Service(serviceID))
	}

	return answer.Crawl.Pages, nil
}

// lastPages returns what was last seen of the running version. If an election during the update has lost that, it
// returns an error: the next update finds that version running again, or knows that it is down.
func (e *exam) lastPages(s *cluster.Service) ([]feed.Page, error) {
	last := e.checker.findings.of(s.ID).crawl
	elected := e.checker.requests.coverage.since(time.Now())
	interrupted := s.Update != nil && s.Update.StartedAt != nil && elected.After(*s.Update.StartedAt)

	if last.task == "" && interrupted {
		return nil, errors.New(e.links.firstError() + ", and the new leader has not seen the former version's answer")
	}

	return last.pages, nil
}

// comparePorts checks that the published ports which have accepted connections before do so again.
func (e *exam) comparePorts(ctx context.Context, v store.View, t *cluster.Task) result {
	ports := e.checker.acceptedPorts(ctx, v, t)

	closed, err := e.checker.closedOf(ctx, v, t, ports)
	switch {
	case err != nil:
		return noEvidence(err)
	case len(closed) > 0:
		return result{failed, closed[0].regression(), closed[0].limit()}
	}

	return result{outcome: passed}
}
