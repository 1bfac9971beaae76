package revisions

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Gateways is what revisions need to know of sites. *gateways.API implements it.
type Gateways interface {
	Counts(serviceID string, from, to time.Time) cluster.RequestCounts
	Baseline(serviceID string, deploy time.Time) cluster.RequestCounts
	CheckSite(ctx context.Context, serviceID string) (gateways.Answer, error)
	LastGrade(v store.View, serviceID string) gateways.Grade
}

// siteResult is the state of the check of a site whose tasks are ready.
type siteResult struct {
	ended   bool
	failure string // If failure is empty, the site has passed.
	remark  string // what the site answers, if that is no page
	down    bool   // the remark is about a server error
}

// checkSites reports whether the sites of the revision have passed their check, and fails it if one has not. The new
// tasks of an update have passed before they got visitors. This finds what that cannot: a first version, a change of
// routes, and a site that fails with a service behind it.
func (s *step) checkSites() bool {
	r := s.r
	var remarks []string
	down, passed := false, true
	for _, name := range wanted(r, s.content) {
		service := s.service(name)
		routes := s.View.Routes()[service.ID]
		before, changed := r.Order.Before[name]
		untouched := !changed && len(r.Writes) > 0 && r.Order.Fallback != 0
		if s.View.Gateway() == nil || routes == nil || untouched && !slices.Contains(r.Order.Working, name) {
			continue
		}

		result, begun := s.sites[name]
		refused := slices.DeleteFunc(slices.Clone(routes.Routes), func(r route.Route) bool { return !r.Refuse })
		switch {
		case len(refused) > 0 && len(refused) == len(routes.Routes):
			result = siteResult{ended: true, failure: routes.Refusal()}
		case len(refused) > 0:
			warn(r, "service "+name+": "+routes.Refusal())
		}

		switch {
		case result.failure != "":
			f := cluster.Failure{Code: cluster.FailedCheck, Service: name, Detail: "service " + name + ": " + result.failure}
			tasks := s.View.TasksOf(service.ID)
			if at := slices.IndexFunc(tasks, func(t *cluster.Task) bool { return t.Active() && t.Status.Serving }); at >= 0 {
				f.TaskID = tasks[at].ID
			}

			s.failWith(f)
			return false
		case !begun && (untouched || r.Order.Fallback == 0 && r.Cause != cluster.ByRestart):
			s.do(checkSite{service, gateways.Missing})
		case !begun:
			s.do(checkSite{service, max(gateways.Broken, gateways.Grade(before.Grade))})
		case result.remark != "":
			remarks, down = append(remarks, result.remark), down || result.down
		}
		passed = passed && result.ended
	}

	if passed {
		r.Unanswered, r.SiteDown = remarks, down
	}

	return passed
}

// run repeats the check until the site passes, or the limit for its answer is over.
func (c checkSite) run(ctx context.Context, g Gateways) siteResult {
	result := siteResult{ended: true}

	for began := time.Now(); ; {
		answer, err := g.CheckSite(ctx, c.service.ID)
		grade := answer.Grade()

		switch {
		case errors.Is(err, gateways.ErrNoCheck) && result.failure == "", err == nil && grade == gateways.Works:
			return siteResult{ended: true}
		case err != nil:
			result.remark = "the site of service " + c.service.Spec.Name + " was not checked: " + err.Error()
		case grade >= max(c.least, gateways.Missing), grade == gateways.Broken && answer.Guarded: // it may need the user that a login names
			return siteResult{ended: true, remark: answer.String()}
		case grade >= c.least: // it is no worse than before, and may yet warm up
			result = siteResult{ended: true, remark: answer.String(), down: true}
		default:
			result.failure = answer.String()
		}

		if time.Since(began) >= answer.Limit() {
			return result
		}
		if !reconcile.Sleep(ctx, gateways.CheckPause(time.Since(began))) {
			return siteResult{} // a check that was cut short has no verdict
		}
	}
}
