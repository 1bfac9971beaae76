package gateways

import (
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

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// checkTime is how long a gateway has for a check, which is more than its visit may take.
const checkTime = 25 * time.Second

// ErrNoCheck means that a site cannot be checked: it has no fixed URL, or no gateway serves that makes checks.
var ErrNoCheck = errors.New("the site cannot be checked")

// Grade ranks the answers of a site. A higher one is better.
type Grade int

// The grades.
const (
	Closed  Grade = iota // the task refuses connections
	Broken               // a server error, a loop of redirects, or no complete answer
	Missing              // a status such as 400, 403 or 404
	Works
)

// Answer is what the readiness check has found at a task.
type Answer struct {
	URL  string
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
	case a.Status < http.StatusInternalServerError:
		return Missing
	}

	return Broken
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

	return fmt.Sprint("answers with status ", a.Status)
}

func (a Answer) String() string { return a.URL + " " + a.Symptom() }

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

// checker returns the node whose gateway checks a task: its own, or else any. It returns "" if no gateway serves.
func checker(v store.View, t *cluster.Task) string {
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

// gatewayStarts reports whether a gateway can be expected to serve soon, as after a reboot: it has tasks, and none has
// crashed.
func gatewayStarts(v store.View) bool {
	g := v.Gateway()
	if g == nil {
		return false
	}

	tasks := v.TasksOf(g.ID)
	crashed := func(t *cluster.Task) bool { return t.EndedByItself() && !t.LostWithHost() }

	return len(tasks) > 0 && !slices.ContainsFunc(tasks, crashed)
}

// checkTask has a gateway request the first URL of a site from one task. An error other than ErrNoCheck may pass.
func (a *API) checkTask(ctx context.Context, v store.View, t *cluster.Task) (Answer, error) {
	answer := Answer{URL: checkedURL(v, t.ServiceID)}
	node, ingress := checker(v, t), v.Ingress()
	if answer.URL != "" && node == "" && gatewayStarts(v) {
		return answer, errors.New("no gateway serves yet")
	}
	if answer.URL == "" || node == "" || ingress == nil {
		return answer, ErrNoCheck
	}

	answer.Port = v.Routes()[t.ServiceID].Upstreams[0].Port
	addr := t.AddrIn(ingress.ID)
	if !addr.IsValid() {
		return answer, ErrNoCheck
	}

	ctx, cancel := context.WithTimeout(ctx, checkTime)
	defer cancel()

	raw, err := a.AskNode(ctx, node, nodeapi.KindSiteCheck, feed.SiteCheck{
		Service: t.ServiceID, Task: feed.Backend{Task: t.ID, Addr: addr}, URL: answer.URL,
		Routes: feed.RoutesSum(v.Routes()[t.ServiceID].Encode()),
	})
	if errdefs.IsNotImplemented(err) {
		return answer, ErrNoCheck
	}
	if err != nil {
		return answer, err
	}

	if err := json.Unmarshal(raw, &answer.Visit); err != nil {
		return answer, err
	}
	if answer.End == feed.VisitUnreachable {
		return answer, errors.New("the gateway does not have the routes of the service yet")
	}
	if answer.End == feed.VisitClosed {
		answer.Listener = a.findWrongListener(ctx, t, answer.Port, addr)
	}

	return answer, nil
}

// CheckSite runs the readiness check at one of the tasks that have visitors. An error other than ErrNoCheck may pass.
func (a *API) CheckSite(ctx context.Context, serviceID string) (Answer, error) {
	v := a.calls.Store.View()
	tasks := servingTasks(v, serviceID)
	if len(tasks) == 0 {
		return Answer{}, ErrNoCheck
	}

	answer, err := a.checkTask(ctx, v, tasks[rand.N(len(tasks))])
	if err == nil {
		a.visits.remember(serviceID, answer)
	}

	return answer, err
}

// servingTasks returns the tasks of a service that have visitors, the oldest first.
func servingTasks(v store.View, serviceID string) []*cluster.Task {
	tasks := slices.DeleteFunc(slices.Clone(v.TasksOf(serviceID)), func(t *cluster.Task) bool {
		return !t.Active() || !t.Serves() || v.Node(t.NodeID).Down()
	})
	slices.SortStableFunc(tasks, func(a, b *cluster.Task) int { return a.CreatedAt.Compare(b.CreatedAt) })

	return tasks
}

// LastGrade returns how a site has answered lately. If that is not known, as after an election, a site that has ever
// served a page counts as working, and another one as Missing.
func (a *API) LastGrade(v store.View, serviceID string) Grade {
	if grade, known := a.visits.lastGrade(serviceID, checkedURL(v, serviceID)); known {
		return grade
	}
	if goodVisit(v, serviceID, checkedURL(v, serviceID)) != nil {
		return Works
	}

	return Missing
}
