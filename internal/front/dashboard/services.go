package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fvbommel/sortorder"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/front/stack"
	"github.com/skep-dev/skep/internal/front/stack/compose"
)

// mark is how something is. It names an icon and a style, and the page also says it in words.
type mark string

const (
	good mark = "ok"
	busy mark = "busy" // on its way
	bad  mark = "bad"
	off  mark = "off" // not meant to run
)

// serviceRow is a service in a list.
type serviceRow struct {
	ID, Stack, Name string // the name without that of the stack
	Mark            mark
	Word            string // what the mark says
	Tasks           string
	Job             bool
	Why             string
	Image           string
	Ports           []port
	Updated         time.Time
	Usage           *usage
}

// FullName is the name of the service in the swarm.
func (r serviceRow) FullName() string { return r.Stack + r.Name }

// port is a published port, with its address if a browser may open it.
type port struct{ Text, URL string }

func (s *source) services(ctx context.Context) ([]swarm.Service, error) {
	return cached(ctx, s, "services", func(ctx context.Context) ([]swarm.Service, error) {
		all, err := s.api.ServiceList(ctx, client.ServiceListOptions{Status: true})
		slices.SortFunc(all.Items, func(a, b swarm.Service) int { return sortorder.NaturalCompare(a.Spec.Name, b.Spec.Name) })
		return all.Items, err
	})
}

// maxAsked is the number of services about whose tasks one request asks.
const maxAsked = 100

// lacking returns the tasks of the services that lack some, by service.
func (s *source) lacking(ctx context.Context, services []swarm.Service) (map[string][]swarm.Task, error) {
	of, key := make(client.Filters).Add("_up-to-date", "true"), "lacking"
	for _, svc := range services {
		if lacks(svc) && len(of["service"]) < maxAsked {
			of.Add("service", svc.ID)
			key += " " + svc.ID
		}
	}
	if len(of["service"]) == 0 {
		return nil, nil
	}
	return cached(ctx, s, key, func(ctx context.Context) (map[string][]swarm.Task, error) {
		all, err := s.api.TaskList(ctx, client.TaskListOptions{Filters: of})
		out := map[string][]swarm.Task{}
		for _, t := range all.Items {
			out[t.ServiceID] = append(out[t.ServiceID], t)
		}
		return out, err
	})
}

// lacks reports whether a service has fewer tasks than it should, or an update that has stopped.
func lacks(s swarm.Service) bool {
	if u := s.UpdateStatus; u != nil && u.State != "" && u.State != swarm.UpdateStateCompleted && u.State != swarm.UpdateStateUpdating {
		return true
	}
	st := s.ServiceStatus
	if st == nil {
		return true
	}
	if compose.Job(&s.Spec) {
		return st.CompletedTasks < st.DesiredTasks || s.Spec.Mode.GlobalJob != nil
	}
	return st.RunningTasks < st.DesiredTasks
}

// rowOf describes a service. tasks are only needed for one that lacks some. condition is its warning in `info`, or "".
func (s *source) rowOf(svc swarm.Service, tasks []swarm.Task, condition, host string) serviceRow {
	row := serviceRow{ID: svc.ID, Name: svc.Spec.Name, Updated: svc.UpdatedAt, Job: compose.Job(&svc.Spec), Ports: ports(svc, host)}
	if ns := svc.Spec.Labels[compose.LabelStack]; ns != "" && strings.HasPrefix(row.Name, ns+"_") {
		row.Stack, row.Name = ns+"_", row.Name[len(ns)+1:]
	}
	if c := svc.Spec.TaskTemplate.ContainerSpec; c != nil {
		row.Image = shortImage(c.Image)
	}
	var now string
	if lacks(svc) {
		row.Why, now = stack.Progress(svc, tasks)
	}
	if strings.HasPrefix(row.Why, cluster.WaitsFor) || row.Why == "is "+cluster.WaitsForMove { // nothing has failed
		row.Why, now = "", row.Why
	}
	row.Why = cmp.Or(condition, row.Why)
	if u := svc.UpdateStatus; row.Why == "" && u != nil && u.State == swarm.UpdateStatePaused && strings.HasPrefix(u.Message, "job failed") {
		row.Why = u.Message
	}
	waits := svc.UpdateStatus != nil && svc.UpdateStatus.Message == cluster.WaitsForSchedule
	st := svc.ServiceStatus
	if st == nil {
		st = &swarm.ServiceStatus{}
	}
	row.Tasks = fmt.Sprintf("%d/%d", st.RunningTasks, st.DesiredTasks)
	switch {
	case row.Job:
		row.job(svc, st, now)
	case row.Why != "":
		row.Mark, row.Word = bad, "needs attention"
	case waits && st.RunningTasks == 0:
		row.Mark, row.Word = off, cluster.WaitsForSchedule
	case st.RunningTasks < st.DesiredTasks:
		row.Mark, row.Word = busy, cmp.Or(now, "starting")
	case svc.UpdateStatus != nil && svc.UpdateStatus.State == swarm.UpdateStateUpdating:
		row.Mark, row.Word = busy, "updating"
	case st.DesiredTasks == 0:
		row.Mark, row.Word = off, "scaled to 0"
	default:
		row.Mark, row.Word = good, "running"
	}
	return row
}

// job fills in what is particular to jobs, whose tasks are to end.
func (r *serviceRow) job(svc swarm.Service, st *swarm.ServiceStatus, now string) {
	total := st.DesiredTasks
	if j := svc.Spec.Mode.ReplicatedJob; j != nil && j.TotalCompletions != nil {
		total = *j.TotalCompletions
	}
	r.Tasks = fmt.Sprintf("%d/%d", st.CompletedTasks, max(total, st.CompletedTasks))
	switch {
	case r.Why != "":
		r.Mark, r.Word = bad, "needs attention"
	case svc.JobStatus != nil && svc.JobStatus.LastExecution.IsZero():
		r.Mark, r.Word = off, "has not run yet"
	case st.CompletedTasks >= total && st.RunningTasks == 0:
		r.Mark, r.Word = good, "job done"
	case svc.UpdateStatus != nil && svc.UpdateStatus.Message == cluster.WaitsForSchedule && st.RunningTasks == 0:
		r.Mark, r.Word = off, cluster.WaitsForSchedule
	default:
		r.Mark, r.Word = busy, cmp.Or(now, "job runs")
	}
}

// ports lists the published ports of a service. host is an address of the swarm.
func ports(svc swarm.Service, host string) (out []port) {
	for _, p := range svc.Endpoint.Ports {
		text := fmt.Sprintf("%d→%d", p.PublishedPort, p.TargetPort)
		if p.Protocol != network.TCP {
			text += "/" + string(p.Protocol)
		}
		at := port{Text: text}
		if p.Protocol == network.TCP && host != "" && p.PublishedPort != 0 && p.PublishMode != swarm.PortConfigPublishModeHost {
			u := url.URL{Scheme: "http", Host: net.JoinHostPort(host, strconv.Itoa(int(p.PublishedPort)))}
			if p.PublishedPort == 443 || p.PublishedPort == 8443 {
				u.Scheme = "https"
			}
			at.URL = u.String()
		}
		out = append(out, at)
	}
	return out
}

// rows describes services, in their order.
func (s *source) rows(ctx context.Context, services []swarm.Service) ([]serviceRow, error) {
	tasks, err := s.lacking(ctx, services)
	if err != nil {
		return nil, err
	}
	host, use, conditions := s.address(ctx), s.usageNow(ctx), s.conditions(ctx)
	out := make([]serviceRow, len(services))
	for i, svc := range services {
		out[i] = s.rowOf(svc, tasks[svc.ID], conditions[svc.Spec.Name], host)
		out[i].Usage = use.service(svc.ID)
	}
	return out, nil
}

// firstServices is the number of services without problems that are listed at first. A browser takes most of a second
// for a thousand rows.
const firstServices = 200

// serviceList is the page of all services.
type serviceList struct {
	Problems  []problem
	Attention []serviceRow
	Rows      []serviceRow
	More      int // rows that are left out
	Total     int
	Running   uint64
	Query     string
	Usage     bool // is known
}

func showServices(ctx context.Context, v *visit) (*view, error) {
	all, err := v.services(ctx)
	if err != nil {
		return nil, err
	}
	query := v.FormValue("q")
	list := serviceList{Total: len(all), Query: query, Problems: v.problems(ctx)}
	for _, s := range all {
		if s.ServiceStatus != nil {
			list.Running += s.ServiceStatus.RunningTasks
		}
	}
	rows, err := v.rows(ctx, all)
	if err != nil {
		return nil, err
	}
	for _, r := range rows {
		list.Usage = list.Usage || r.Usage != nil
		switch {
		case !matches(query, r.FullName(), r.Image, r.Why, r.Word):
		case r.Mark == bad:
			list.Attention = append(list.Attention, r)
		case len(list.Rows) == firstServices && v.FormValue("all") == "":
			list.More++
		default:
			list.Rows = append(list.Rows, r)
		}
	}
	return &view{
		Title: "Services", Section: "services", Template: "services", Data: list,
		Search: search{Action: Path + "services", Label: "Filter services", Value: query, Live: true},
	}, nil
}

// matches reports whether each word of a query is in one of the texts.
func matches(query string, texts ...string) bool {
	all := strings.ToLower(strings.Join(texts, "\n"))
	for word := range strings.FieldsSeq(strings.ToLower(query)) {
		if !strings.Contains(all, word) {
			return false
		}
	}
	return true
}
