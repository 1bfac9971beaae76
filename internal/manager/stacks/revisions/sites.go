package revisions

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Gateways is what revisions need to know of sites. *gateways.Checker implements it.
type Gateways interface {
	gateways.Prober
	Counts(serviceID string, from, to time.Time) cluster.RequestCounts
	Baseline(serviceID string, deploy time.Time) cluster.RequestCounts
	LastGrade(v store.View, serviceID string) gateways.Grade
	SiteFailure(v store.View, s *cluster.Service, alerted string, now time.Time) string
}

// checkSites reports whether the sites and ports of the revision have passed their check, and fails it if one has not.
// The new tasks of an update have passed before they got visitors. This finds what that cannot: a first version, a
// change of routes or ports, and a site that fails with a service behind it.
func (s *step) checkSites() bool {
	r, names := s.r, wanted(s.r, s.content)
	var remarks []string
	down, ended := false, true

	for _, name := range names {
		service := s.service(name)
		demand := s.demandOn(service)
		if !demand.Site && !demand.Ports {
			continue
		}

		verdict, begun := s.sites[name]
		if demand.Site {
			verdict = s.withProblem(service, s.withRefusals(service, verdict))
		}
		if verdict.Failure != "" {
			s.failCheck(service, verdict.Failure)
			return false
		}

		if !begun {
			s.do(checkSite{demand})
		}
		for _, text := range verdict.Warnings {
			warn(r, text)
		}
		remarks = append(remarks, verdict.Remarks...)
		down = down || verdict.Down
		ended = ended && verdict.Ended
	}

	// A task may have crashed since it was ready, also after it has passed its check.
	missing := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return s.services[name].ready })
	if len(missing) > 0 && s.stalled() {
		s.failStalled(missing)
	}
	if !ended || len(missing) > 0 {
		return false
	}

	r.Unanswered, r.SiteDown = remarks, down
	return true
}

// demandOn returns what the revision's check demands of a service.
func (s *step) demandOn(service *cluster.Service) gateways.Demand {
	r, name := s.r, service.Spec.Name
	before, changed := r.Order.Before[name]
	untouched := !changed && len(r.Writes) > 0 && r.Order.Fallback != 0
	neverServed := r.Order.Fallback == 0 && r.Cause != cluster.ByRestart

	demand := gateways.Demand{
		ServiceID: service.ID, Name: name, First: neverServed || before.New,
		Site:  slot.IsSite(s.View, service) && (!untouched || slices.Contains(r.Order.Working, name)),
		Least: max(gateways.Broken, gateways.Grade(before.Grade)),
		Ports: len(slot.TCPPorts(service.Spec)) > 0 && !untouched,
	}
	if untouched || neverServed {
		demand.Least = gateways.Missing
	}

	return demand
}

// withRefusals adds to the verdict on a site what its tasks cannot show: that the gateway lets nobody through.
func (s *step) withRefusals(service *cluster.Service, verdict gateways.Verdict) gateways.Verdict {
	routes := s.View.Routes()[service.ID]
	refused := slices.DeleteFunc(slices.Clone(routes.Routes), func(r route.Route) bool { return !r.Refuse })

	switch {
	case len(refused) > 0 && len(refused) == len(routes.Routes):
		verdict.Failure = routes.Refusal()
	case len(refused) > 0:
		verdict.Warnings = append(slices.Clip(verdict.Warnings), "service "+service.Spec.Name+": "+routes.Refusal())
	}

	// This is no failure, since a rollback could return to a version without the login.
	if refusal := gateways.LoginRefusal(s.View, service); refusal != "" {
		verdict.Remarks, verdict.Down = append(slices.Clip(verdict.Remarks), refusal), true
	}

	return verdict
}

// withProblem adds the problem that visitors have with a site, if the revision has done nothing that could end it.
func (s *step) withProblem(service *cluster.Service, verdict gateways.Verdict) gateways.Verdict {
	problem := s.traffic[service.ID].problem
	if problem == "" || verdict.Down || len(s.r.Writes) > 0 {
		return verdict
	}

	verdict.Remarks = append(slices.Clip(verdict.Remarks), "service "+service.Spec.Name+" still fails: "+problem)
	verdict.Down = true

	return verdict
}

// failCheck fails the revision with the output of a task that runs or, if there is none, of the last one that crashed.
func (s *step) failCheck(service *cluster.Service, reason string) {
	name := service.Spec.Name
	f := cluster.Failure{Code: cluster.FailedCheck, Service: name, Detail: "service " + name + ": " + reason}

	for _, t := range s.View.TasksOf(service.ID) {
		if t.Active() && t.Status.Serving {
			f.TaskID = t.ID
			break
		}
		if t.EndedByItself() && t.SpecVersion == service.SpecVersion {
			f.TaskID = t.ID
		}
	}

	s.failWith(f)
}
