package deploy

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// maxAnswer bounds the answers about routes.
const maxAnswer = 16 << 20

// takesHostName reports whether a spec has a host name that another service of the stack has until now.
func takesHostName(want *swarm.ServiceSpec, have *State) bool {
	wanted := labels.Parse(want.Labels).HTTPHost
	return len(wanted) > 0 && slices.ContainsFunc(have.Services, func(s swarm.Service) bool {
		return s.Spec.Name != want.Name && s.Spec.Labels[labels.HTTPHost] != "" &&
			slices.ContainsFunc(labels.Parse(s.Spec.Labels).HTTPHost, func(claim labels.HostPath) bool { return slices.Contains(wanted, claim) })
	})
}

// warnAbout prints the warnings with which the managers have answered the write of a service, except those that the plan
// already has. It postpones warnings about routers that refuse requests until warnOfRoutes.
func (a *Writer) warnAbout(s Step, warnings []string) {
	for _, w := range warnings {
		if strings.Contains(s.Warning, strings.TrimPrefix(w, "service "+s.Name+": ")) { // the client has it from its plan
			continue
		}
		// Another service of the deployment may define what a router lacks, or stop defining it.
		if route.IsRefusal(w) && s.Service.Spec.Labels[labels.HookPre] == "" { // with a hook, the spec takes effect later
			a.postponed = append(a.postponed, w)
		} else {
			a.warn([]string{w})
		}
	}
}

// warnOfRoutes prints which routers of the stack refuse requests after the deployment. If it gets no status from the
// gateway, it prints the warnings that warnAbout has postponed. It skips services with a pre-update hook, whose specs
// take effect later.
func (a *Writer) warnOfRoutes(ctx context.Context, plan *Plan) {
	var routed []string
	for _, s := range plan.Steps {
		if s.Service != nil && route.Meant(s.Service.Spec.Labels) && s.Service.Spec.Labels[labels.HookPre] == "" {
			routed = append(routed, s.Name)
		}
	}
	if len(routed) > 0 {
		if status, err := a.gatewayStatus(ctx, nil); err == nil && status.Enabled {
			a.postponed = nil
			for _, s := range status.Services {
				for _, problem := range s.Problems {
					if slices.Contains(routed, s.Name) && route.IsRefusal(problem) {
						a.postponed = append(a.postponed, fmt.Sprintf("service %s: %s", s.Name, problem))
					}
				}
			}
		}
	}
	a.warn(a.postponed)
	a.postponed = nil
}

// listenTime is how long running tasks get to open their ports.
const listenTime = 5 * time.Second

// CheckSites prints the failures of the stack's services that the gateway knows of, and returns the stack's state as the
// end of a sentence, such as "serves". It cannot tell a wrong port from a slow start, so the deployment does not fail.
func (a *Writer) CheckSites(ctx context.Context, plan *Plan) (state string) {
	var routed, problems []string
	for _, s := range plan.Stack.Services {
		if route.Meant(s.Spec.Labels) {
			routed = append(routed, s.Spec.Name)
		}
	}
	if len(routed) == 0 {
		return "serves"
	}
	end := time.Now().Add(listenTime)
	err := poll.Until(ctx, time.Second, func() (bool, error) { // an error leaves the last answer
		status, err := a.gatewayStatus(ctx, url.Values{"probe": routed})
		if err != nil || !status.Enabled {
			return true, err
		}
		problems = nil
		for _, s := range status.Services {
			if s.Failing && slices.Contains(routed, s.Name) {
				for _, problem := range s.Problems {
					problems = append(problems, fmt.Sprintf("service %s: %s", s.Name, problem))
				}
			}
		}
		return len(problems) == 0 || time.Now().After(end), nil
	})
	switch state = "serves"; {
	case len(problems) > 0:
		state = "runs, but not all of its sites work"
	case err != nil:
		state, problems = "runs, but its sites were not checked", []string{"checking the sites: " + err.Error()}
	}
	a.warn(slices.DeleteFunc(problems, route.IsRefusal)) // warnOfRoutes has printed those
	return state
}

func (a *Writer) gatewayStatus(ctx context.Context, query url.Values) (status skepapi.GatewayStatus, err error) {
	err = rawapi.CallJSON(ctx, a.API, "GET", "/skep/gateway?"+query.Encode(), nil, &status)
	return status, err
}
