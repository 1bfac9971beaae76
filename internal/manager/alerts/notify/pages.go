package notify

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Requests searches the requests that the gateways have kept.
type Requests func(context.Context, nodeapi.RequestQuery) skepapi.Requests

const pagesNamed = 3

// failingPages returns sentences, with a space after them, about the pages of an alert's stack or service that have failed
// or were slow since shortly before it, or since the start of its deploy. It returns "" if there are none.
func (s *Sender) failingPages(ctx context.Context, v store.View, a *cluster.Alert) string {
	q := nodeapi.RequestQuery{Since: a.Since.Add(-lead)}
	if aboutDeploy(a) { // what failed before it is not its work
		r := store.History(v, a.Stack).Trouble()
		if !r.Applied {
			return ""
		}
		q.Since = r.Started()
	}

	for _, service := range v.Services() {
		if service.ID == a.ServiceID || a.Stack != "" && service.Spec.Labels[cluster.LabelStack] == a.Stack {
			q.Services = append(q.Services, service.ID)
		}
	}
	if s.Requests == nil || len(q.Services) == 0 {
		return ""
	}

	groups := slices.DeleteFunc(s.Requests(ctx, q).Groups, func(g skepapi.RequestGroup) bool { return g.Last.Refused() })
	if len(groups) == 0 {
		return ""
	}

	if slices.ContainsFunc(groups, func(g skepapi.RequestGroup) bool { return g.Last.Failed() && g.New }) {
		groups = slices.DeleteFunc(groups, func(g skepapi.RequestGroup) bool {
			return g.Last.Revision < store.History(v, g.Last.Stack).Live().Number
		})
	}

	var pages []string
	for _, g := range groups[:min(len(groups), pagesNamed)] {
		outcome := g.Last.Outcome()
		if g.Last.Revision > 0 {
			outcome += fmt.Sprint(", revision ", g.Last.Revision)
		}
		pages = append(pages, fmt.Sprintf("%s %s (%s)", g.Last.Method, g.Pattern, outcome))
	}

	return fmt.Sprintf("Failing pages: %s. 'skep requests --id %s' shows what was logged. ", strings.Join(pages, ", "), groups[0].Last.ID)
}
