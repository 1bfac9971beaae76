package gateways

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// checkTime is how long a gateway has for a check without a crawl, which is more than its visit may take.
const checkTime = 25 * time.Second

// These errors of a check mean that there is nothing to check, so that waiting would not help.
var (
	errNoURL     = errors.New("its routes have no fixed host name")
	errNoGateway = errors.New("no node runs the gateway")
	// errStopped means that the service is meant to have no task.
	errStopped = errors.New("it is stopped")
)

// errNoTask means that a service lacks the task that it should have, as after a crash.
var errNoTask = errors.New("none of its tasks runs")

// errGatewayDown means that the gateway is enabled, and that no visitor reaches any site.
var errGatewayDown = errors.New("no gateway serves: see `skep gateway status`")

// hasNoSite reports whether an error of a check means that no visitor can be played.
func hasNoSite(err error) bool { return errors.Is(err, errNoURL) || errors.Is(err, errNoGateway) }

// Grade ranks the answers of a site. A higher one is better.
type Grade int

// The grades.
const (
	Closed  Grade = iota // the task refuses connections
	Broken               // a server error, a refused host name, a loop of redirects, or no complete answer
	Missing              // a status such as 403 or 404
	Works
)

// Answer is what the readiness check has found at a task.
type Answer struct {
	URL  string
	Task string // its id
	Port uint16 // of the task; 0 if it is not known
	// Listener is the address at which a task that refuses connections listens instead. It is zero if none is known.
	Listener netip.Addr
	feed.Visit
}

// Grade returns the rank of the answer. A login, a limit, and a page that says that it has moved to another site or is
// gone count as intended. So does the status 501, with which servers of other protocols answer.
func (a Answer) Grade() Grade {
	intended := []int{http.StatusUnauthorized, http.StatusGone, http.StatusUpgradeRequired, http.StatusTooManyRequests, http.StatusNotImplemented}

	switch a.End {
	case feed.VisitClosed:
		return Closed
	case feed.VisitLoop, feed.VisitUnanswered, feed.VisitTruncated:
		return Broken
	}

	switch {
	case a.End != feed.VisitComplete, a.Status < http.StatusBadRequest, slices.Contains(intended, a.Status):
		return Works
	case a.Status < http.StatusInternalServerError && !a.refusesHost():
		return Missing
	}

	return Broken
}

// isCutShort reports whether the answer is missing or breaks off, as that of any version does on an overloaded node.
func (a Answer) isCutShort() bool {
	return a.End == feed.VisitUnanswered || a.End == feed.VisitTruncated
}

// refusesHost reports whether the answer is that of a server which does not know the host name. The request itself is
// as plain as any.
func (a Answer) refusesHost() bool {
	return a.Status == http.StatusBadRequest || a.Status == http.StatusMisdirectedRequest
}

// Symptom says what the URL does, as in "answers with status 500".
func (a Answer) Symptom() string {
	switch a.End {
	case feed.VisitClosed:
		refusal := strings.TrimSuffix(fmt.Sprint("refuses connections on port ", a.Port), " on port 0")
		if a.Listener.IsValid() {
			return refusal + ": " + listenAdvice(a.Listener)
		}

		return fmt.Sprintf("%s: the program must listen on 0.0.0.0 at the port of the label %s, "+
			"and needs a health check if it takes more than a minute to start", refusal, labels.HTTPPort)
	case feed.VisitLoop:
		return "redirects in a loop"
	case feed.VisitUnanswered:
		return "gives no answer"
	case feed.VisitTruncated:
		return "breaks off before its end"
	}

	if a.GRPC && a.Status != http.StatusOK {
		return "answers gRPC's health check with an error"
	}

	return fmt.Sprint("answers with status ", a.Status)
}

func (a Answer) String() string { return a.URL + " " + a.Symptom() }

// failure is String with advice, for an answer that fails a deploy.
func (a Answer) failure() string {
	if a.End == feed.VisitComplete && a.refusesHost() {
		return a.String() + " (the program must accept this host name, as Django does by ALLOWED_HOSTS)"
	}

	return a.String()
}

// checkedURL returns the first URL of a service that is no regular expression, or "".
func checkedURL(v store.View, serviceID string) string {
	routes := v.Routes()[serviceID]
	if routes == nil || len(routes.Upstreams) == 0 {
		return ""
	}

	urls := slices.DeleteFunc(routes.URLs(), func(u string) bool { return strings.Contains(u, "~") })
	if at := slices.IndexFunc(urls, func(u string) bool { return !strings.Contains(u, "*") }); at >= 0 {
		return urls[at]
	}
	if len(urls) > 0 {
		return strings.Replace(urls[0], "*", "www", 1)
	}

	return ""
}

// checkingNode returns the node whose gateway checks a task: its own, or else any. It returns "" if no gateway serves.
func checkingNode(v store.View, t *cluster.Task) string {
	g := v.Gateway()
	if g == nil {
		return ""
	}

	var all []string
	for _, gateway := range v.TasksOf(g.ID) {
		if n := v.Node(gateway.NodeID); gateway.Active() && gateway.Status.Serving && !n.Down() {
			all = append(all, gateway.NodeID)
		}
	}

	switch {
	case slices.Contains(all, t.NodeID):
		return t.NodeID
	case len(all) == 0:
		return ""
	}

	return all[rand.N(len(all))]
}

// siteRequest is a check of a site at one task.
type siteRequest struct {
	task *cluster.Task
	// node has the gateway that makes the check. If it is empty, checkingNode chooses one.
	node string
	// crawl and pages are those of feed.SiteCheck.
	crawl bool
	pages []string
}

// checkTask has a gateway request the first URL of a site from one task. An error means that the result is unknown,
// unless hasNoSite holds for it.
func (c *Checker) checkTask(ctx context.Context, v store.View, req siteRequest) (Answer, error) {
	t := req.task
	answer := Answer{URL: checkedURL(v, t.ServiceID), Task: t.ID}
	node := cmp.Or(req.node, checkingNode(v, t))

	switch {
	case v.Gateway() == nil || v.Ingress() == nil:
		return answer, errNoGateway
	case answer.URL == "":
		return answer, errNoURL
	case v.RoutedIn(v.Service(t.ServiceID).Spec) == nil:
		return answer, errNoGateway
	case node == "":
		return answer, errGatewayDown
	}

	routes, addr := v.Routes()[t.ServiceID], t.AddrIn(v.Ingress().ID)
	if !addr.IsValid() {
		return answer, errors.New("its task has no address at which the gateway reaches it")
	}
	answer.Port = routes.Upstreams[0].Port

	limit := checkTime
	if req.crawl {
		limit += feed.CrawlTime
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	raw, err := c.AskNode(ctx, node, nodeapi.KindSiteCheck, feed.SiteCheck{
		Service: t.ServiceID, Task: feed.Backend{Task: t.ID, Addr: addr}, URL: answer.URL,
		Routes: feed.RoutesSum(routes.Encode()), Crawl: req.crawl, Pages: req.pages,
	})
	if err != nil {
		return answer, fmt.Errorf("the gateway does not answer: %w", err)
	}

	if err := json.Unmarshal(raw, &answer.Visit); err != nil {
		return answer, err
	}
	if answer.End == feed.VisitUnreachable {
		return answer, errors.New("the gateway does not have the routes of the service yet")
	}
	if answer.End == feed.VisitClosed {
		addrs, _ := c.listeners(ctx, t, answer.Port) // the check has its result without them
		answer.Listener = wrongListener(addrs, addr)
	}

	return answer, nil
}

// CheckSite implements Prober.
func (c *Checker) CheckSite(ctx context.Context, serviceID string) (Answer, error) {
	v := c.calls.Store.View()
	t, err := oldestServing(v, serviceID)
	if err != nil {
		return Answer{}, err
	}

	answer, err := c.checkTask(ctx, v, siteRequest{task: t})
	if err == nil {
		c.visits.remember(serviceID, answer)
	}

	return answer, err
}

// oldestServing returns the oldest task of a service that has visitors, or else errStopped or errNoTask.
func oldestServing(v store.View, serviceID string) (*cluster.Task, error) {
	s, tasks := v.Service(serviceID), servingTasks(v, serviceID)

	switch {
	case s == nil:
		return nil, errStopped
	case len(tasks) > 0:
		return tasks[0], nil
	case cluster.Job(s.Spec), slot.ScheduleOf(s) != nil:
		return nil, errStopped
	case s.Spec.Mode.Global != nil && !slices.ContainsFunc(v.TasksOf(s.ID), (*cluster.Task).Active):
		return nil, errStopped
	case s.Spec.Mode.Global == nil && scaledToZero(s.Spec):
		return nil, errStopped
	}

	return nil, errNoTask
}

// servingTasks returns the tasks of a service that have visitors, the oldest first.
func servingTasks(v store.View, serviceID string) []*cluster.Task {
	tasks := slices.DeleteFunc(slices.Clone(v.TasksOf(serviceID)), func(t *cluster.Task) bool {
		return !hasVisitors(v, t)
	})
	slices.SortStableFunc(tasks, func(a, b *cluster.Task) int { return a.CreatedAt.Compare(b.CreatedAt) })

	return tasks
}

func hasVisitors(v store.View, t *cluster.Task) bool {
	return t.Active() && t.Serves() && !v.Node(t.NodeID).Down()
}

// LastGrade returns how a site has answered lately. If that is not known, as after an election, a site that has ever
// served a page counts as working, and another one as Missing.
func (a *API) LastGrade(v store.View, serviceID string) Grade {
	last, _ := a.visits.lastAnswers(serviceID)
	return gradeAfter(v, serviceID, last, Missing)
}

// gradeAfter returns the grade of an answer if that is for the present URL of a site. Otherwise it returns Works if
// that URL has ever served a page, and else fallback.
func gradeAfter(v store.View, serviceID string, answer Answer, fallback Grade) Grade {
	location := checkedURL(v, serviceID)

	switch {
	case location != "" && answer.URL == location:
		return answer.Grade()
	case goodVisit(v, serviceID, location) != nil:
		return Works
	}

	return fallback
}
