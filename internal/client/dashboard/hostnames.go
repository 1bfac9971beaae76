package dashboard

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/route"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const pathGateway = "/skep/gateway"

// routed reports whether a service has labels for the gateway.
func routed(s swarm.Service) bool {
	c := s.Spec.TaskTemplate.ContainerSpec
	return route.Meant(s.Spec.Labels) || c != nil && route.Meant(c.Labels)
}

// addressOf returns a link to an address of a service. The link has no URL if the host is a wildcard or a regular
// expression, which "~" marks.
func addressOf(u skepapi.RoutedURL) link {
	if _, pattern, isRegexp := strings.Cut(u.URL, "://~"); isRegexp {
		return link{Text: pattern}
	}
	if strings.Contains(u.URL, "*") {
		return link{Text: u.URL}
	}
	return link{strings.TrimPrefix(u.URL, "https://"), u.URL}
}

// addressesOf returns the addresses at which the gateway serves services, by their ids.
func addressesOf(ctx context.Context, s *source, services []swarm.Service) map[string][]link {
	if !slices.ContainsFunc(services, routed) {
		return nil
	}
	gateway, _ := readDetails[skepapi.GatewayStatus](ctx, s, pathGateway) // the page of host names shows the error
	return addressesAt(gateway)
}

// addressesAt returns the addresses of all services, by their ids.
func addressesAt(gateway skepapi.GatewayStatus) map[string][]link {
	if !gateway.Enabled {
		return nil
	}
	byID := map[string][]link{}
	for _, service := range gateway.Services {
		for _, u := range service.URLs {
			byID[service.ID] = append(byID[service.ID], addressOf(u))
		}
	}
	return byID
}

// hostRow is an address of a service, or a wildcard.
type hostRow struct {
	Mark        overview.Mark
	Address     link
	Host        string
	Service     link
	Certificate *skepapi.CertificateStatus // nil for plain HTTP
}

func newHostRow(u skepapi.RoutedURL, service link) hostRow {
	row := hostRow{Mark: overview.Good, Address: addressOf(u), Service: service, Certificate: u.Certificate}
	row.Host, _, _ = strings.Cut(strings.TrimPrefix(u.URL, "https://"), "/")
	if c := u.Certificate; c != nil && c.Error != "" {
		row.Mark = overview.Bad
	} else if c != nil && c.Expires.IsZero() {
		row.Mark = overview.Busy
	}
	return row
}

// hostList is the page of host names.
type hostList struct {
	Enabled        bool
	Running, Nodes int // gateways, and the nodes that could have one
	Problems       problemList
	Rows           []hostRow
	Query          string
	Truncated      bool
}

func showHostNames(ctx context.Context, v *visit) (*view, error) {
	gateway, err := read[skepapi.GatewayStatus](ctx, v.source, pathGateway)
	if err != nil {
		return nil, err
	}
	list := hostList{Enabled: gateway.Enabled, Nodes: len(gateway.Nodes), Query: v.FormValue("q")}
	problems := v.problems(ctx).OfKind(health.Gateway, health.Entry, health.Routes, health.Site, health.Certificate, health.CertificateExpires)
	for _, n := range gateway.Nodes {
		if n.State == skepapi.GatewayRunning {
			list.Running++
		} else if n.Message != "" && !problems.OfNode(n.ID).Wrong() {
			problems.Add(skepapi.SeverityNote, cluster.Problem{NodeID: n.ID, Title: "Node " + n.Name + " has no gateway", Reason: n.Message})
		}
	}
	for _, s := range gateway.Services {
		site := overview.SiteOf(s, gateway.Enabled, problems)
		var remarks []string
		if !problems.OfService(s.ID, "").OfKind(health.Routes, health.Site).Wrong() {
			remarks = s.Problems // such as a label without effect
		}
		for _, remark := range remarks {
			problems.Add(skepapi.SeverityNote, cluster.Problem{ServiceID: s.ID, Title: s.Name, Reason: remark})
		}
		for _, u := range s.URLs {
			row := newHostRow(u, link{s.Name, Path + "services/" + s.ID})
			if !gateway.Enabled {
				row.Mark, row.Address.URL = overview.Off, ""
			} else if site.Mark == overview.Bad || row.Mark == overview.Good {
				row.Mark = site.Mark
			}
			list.Rows = append(list.Rows, row)
		}
	}
	list.Problems = v.listProblems(problems)
	for _, w := range gateway.Certificates.Wildcards {
		list.Rows = append(list.Rows, newHostRow(skepapi.RoutedURL{URL: w.Name, Certificate: &w.Certificate}, link{}))
	}
	list.Rows = slices.DeleteFunc(list.Rows, func(r hostRow) bool { return !matches(list.Query, r.Address.Text, r.Service.Text) })
	slices.SortStableFunc(list.Rows, func(a, b hostRow) int { return badFirst(a.Mark, b.Mark) })
	list.Rows, list.Truncated = firstRows(list.Rows)
	return listView("hostnames", "Host names", list.Query, list), nil
}

func retryCertificate(_ context.Context, v *visit) (*change, error) {
	name := v.PostFormValue("name")
	return &change{
		Title: "Order the certificate of " + name + " again", Button: "Retry", Commands: equivalentCommand("gateway", "retry", name),
		Notes: []string{"Correct the cause first: a CA limits the number of failed orders."}, Said: "The certificate is being ordered",
		apply: func(ctx context.Context) ([]string, error) {
			var retried struct{ Names []string }
			err := v.call(ctx, "POST", pathGateway+"/retry", url.Values{"name": {name}}, nil, &retried)
			if err == nil && len(retried.Names) == 0 {
				err = errs.Conflictf("no failed order for %s is waiting", name)
			}
			return nil, err
		},
	}, nil
}
