package stacks

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Sites checks sites. *gateways.API implements it.
type Sites interface {
	CheckSite(ctx context.Context, serviceID string) (gateways.Answer, error)
	LastGrade(v store.View, serviceID string) gateways.Grade
}

// siteCheck is the check of a site whose tasks are ready. New tasks of an update have passed one before they got
// visitors. This one finds what that cannot: a first version, and routes that have changed.
type siteCheck struct {
	cancel context.CancelFunc
	done   chan struct{}

	// These are valid once done is closed.
	failure string // If failure is empty, the site has passed.
	remark  string // what the site answers, if that is no page
}

// checkSite begins the check of a site, which must answer at least as well as the grade least.
func checkSite(ctx context.Context, sites Sites, serviceID string, least gateways.Grade) *siteCheck {
	ctx, cancel := context.WithCancel(ctx)
	c := &siteCheck{cancel: cancel, done: make(chan struct{})}

	go func() {
		defer close(c.done)
		c.run(ctx, sites, serviceID, least)
	}()

	return c
}

func (c *siteCheck) run(ctx context.Context, sites Sites, serviceID string, least gateways.Grade) {
	for began := time.Now(); ; {
		answer, err := sites.CheckSite(ctx, serviceID)
		grade := answer.Grade()

		switch {
		case errors.Is(err, gateways.ErrNoCheck):
			c.failure = ""
			return
		case err != nil:
			c.remark = "its site was not checked: " + err.Error()
		case grade == gateways.Works:
			c.failure, c.remark = "", ""
			return
		case grade >= least, grade == gateways.Broken && answer.Guarded: // it may need the user that a login names
			c.failure, c.remark = "", answer.String()
			return
		default:
			c.failure = answer.String()
		}

		if time.Since(began) >= gateways.CheckLimit || !reconcile.Sleep(ctx, gateways.CheckPause(time.Since(began))) {
			return
		}
	}
}

// ended reports whether the check has its result.
func (c *siteCheck) ended() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// checkSites reports whether all sites of the deploy have passed their check. It fails the deploy if one has not.
func (j *judge) checkSites(ctx context.Context, x *record) (passed bool) {
	if j.sites == nil {
		j.sites = map[string]*siteCheck{}
	}

	passed = true
	for _, name := range x.Open.Services {
		s := x.service(name)
		routes := x.v.Routes()[s.ID]
		if x.v.Gateway() == nil || routes == nil {
			continue
		}
		if len(routes.Routes) > 0 && !slices.ContainsFunc(routes.Routes, func(r route.Route) bool { return !r.Refuse }) {
			j.fail(x, "service "+name+": "+routes.Refusal(), "", "", nil)
			return false
		}

		if j.sites[name] == nil {
			least := gateways.Missing
			if x.Open.Fallback != 0 && s.CreatedAt.Before(j.started) {
				least = max(gateways.Broken, min(least, j.Sites.LastGrade(x.v, s.ID)))
			}
			j.sites[name] = checkSite(ctx, j.Sites, s.ID, least)
		}

		switch c := j.sites[name]; {
		case !c.ended():
			passed = false
		case c.failure != "":
			j.fail(x, "service "+name+": "+c.failure, "", "", nil)
			return false
		}
	}

	return passed
}
