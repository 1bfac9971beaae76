package statuscmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/fvbommel/sortorder"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/client/reach"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// unknown is the state of what cannot be judged.
const unknown overview.Mark = "unknown"

// report is the output of `skep status --format json`. docs/operate/status.md describes it.
type report struct {
	State                                             overview.Mark
	Nodes, Stacks, Services, Sites, Backups, Restores []item
	Problems                                          []skepapi.ProblemStatus
	Risks                                             []skepapi.Risk
	Losses                                            []skepapi.Loss
	Receivers                                         *int // nil if the number is unknown
	Mutes                                             []cluster.Mute
	Unknown                                           []string
	LastDay                                           string `json:",omitempty"` // see pastTrouble
	// Unreached and Moved are what this computer has found. They do not change State, which is the same everywhere.
	Unreached []reach.Result `json:",omitempty"`
	Moved     string         `json:",omitempty"`

	unready []string // see answers.unreadyServices
	erring  []string // the services with many errors that nothing explains
	costs   string   // see answers.costs
}

// item is a node, a stack, a service without a stack, a site, what is backed up, or a restore check.
type item struct {
	Name   string
	State  overview.Mark
	Detail string
	Last   time.Time `json:",omitzero"` // of the newest good backup, or of the last check that has worked
	// Revision is the number of the newest revision of a stack, and Outcome is its phase.
	Revision int           `json:",omitempty"`
	Outcome  cluster.Phase `json:",omitempty"`
}

// answers is what the daemon has answered.
type answers struct {
	problems overview.Problems
	nodes    []swarm.Node
	services []swarm.Service
	tasks    map[string][]swarm.Task // see oneShotTasks
	stacks   []skepapi.StackStatus
	gateway  skepapi.GatewayStatus
	backups  []cluster.Backup
	alerts   *skepapi.AlertList
	risks    []skepapi.Risk
	losses   []skepapi.Loss
	timeline []cluster.Happening
	failures []string // of the requests that got no answer

	unreached map[string]reach.Result // by the name of the service
	moved     string                  // see reach.Checker.Moved
}

// fetch sends all requests at once, since each waits for an election if there is no leader. Only the problems are required.
func fetch(ctx context.Context, api client.APIClient) (*answers, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	a := &answers{}
	requests := []struct {
		name, path string
		answer     any
	}{
		{"nodes", "/nodes", &a.nodes}, {"services", "/services?status=true", &a.services}, {"sites", "/skep/gateway", &a.gateway},
		{"backups", "/skep/backups", &a.backups}, {"receivers", "/skep/alerts", &a.alerts}, {"deploys", "/skep/stacks", &a.stacks},
	}
	failures := make([]error, len(requests))
	var group sync.WaitGroup
	for i, r := range requests {
		group.Go(func() { failures[i] = rawapi.GetJSON(ctx, api, r.path, r.answer) })
	}
	group.Go(func() { _ = rawapi.GetJSON(ctx, api, "/skep/risks", &a.risks) }) // hints do not change the state
	group.Go(func() { _ = rawapi.GetJSON(ctx, api, "/skep/losses", &a.losses) })
	group.Go(func() { _ = rawapi.GetJSON(ctx, api, "/skep/timeline?since=24h", &a.timeline) })
	var err error
	if a.problems, err = Problems(ctx, api); err != nil || a.leaderless() {
		defer time.AfterFunc(detailTime, cancel).Stop()
	}
	group.Wait()

	var errTasks error
	if a.tasks, errTasks = oneShotTasks(ctx, api, a.services); errTasks != nil {
		a.failures = append(a.failures, "tasks: "+errTasks.Error())
	}
	for i, failure := range failures {
		if errdefs.IsCanceled(failure) || errdefs.IsDeadlineExceeded(failure) {
			a.failures = append(a.failures, requests[i].name+": no answer in time")
		} else if failure != nil {
			a.failures = append(a.failures, requests[i].name+": "+failure.Error())
		}
	}
	return a, err
}

// oneShotTasks returns, by service id, the tasks of the services that lack tasks and do not always restart them. Such a
// service is healthy if its tasks have completed.
func oneShotTasks(
	ctx context.Context, api client.APIClient, services []swarm.Service,
) (map[string][]swarm.Task, error) {
	filter := overview.TaskFilter(slices.DeleteFunc(slices.Clone(services), func(s swarm.Service) bool {
		p := s.Spec.TaskTemplate.RestartPolicy
		return s.JobStatus != nil || p == nil || p.Condition == "" || p.Condition == swarm.RestartPolicyConditionAny
	}))
	if filter == nil {
		return nil, nil
	}
	tasks, err := api.TaskList(ctx, client.TaskListOptions{Filters: filter})
	return overview.ByService(tasks.Items), err
}

func (a *answers) leaderless() bool { return a.problems.OfKind(health.NoLeader).Wrong() }

func (a *answers) report(now time.Time) report {
	r := report{
		State: overview.Good, Sites: a.siteItems(), Backups: a.backupItems(now), Mutes: []cluster.Mute{}, Risks: append([]skepapi.Risk{}, a.risks...),
		Problems: append([]skepapi.ProblemStatus{}, a.problems.List...), Unknown: append([]string{}, a.failures...),
		LastDay: pastTrouble(a.timeline), unready: a.unreadyServices(), Moved: a.moved,
		Losses: append([]skepapi.Loss{}, a.losses...), costs: a.costs(), Restores: a.restoreItems(now),
	}
	for _, service := range slices.Sorted(maps.Keys(a.unreached)) {
		r.Unreached = append(r.Unreached, a.unreached[service])
	}
	for _, s := range a.gateway.Services {
		if hasManyErrors(s) && !s.Maintenance && !a.explainsErrors(s, now) {
			r.erring = append(r.erring, s.Name)
		}
	}
	for _, n := range a.nodes {
		node := overview.NodeOf(n, a.problems)
		node.Mark = unlessUnknown(node.Mark, a.problems.OfNode(n.ID))
		r.Nodes = append(r.Nodes, item{Name: node.Name, State: node.Mark, Detail: node.Role + ", " + node.Word})
	}
	r.Stacks, r.Services = a.stackItems()
	for _, items := range []*[]item{&r.Nodes, &r.Stacks, &r.Services, &r.Sites, &r.Backups, &r.Restores} {
		if a.leaderless() { // an item may have a problem that is not in the list
			markUnknown(*items)
		}
		*items = sortedItems(*items)
	}
	if a.alerts != nil {
		r.Receivers, r.Mutes = &a.alerts.Receivers, append(r.Mutes, a.alerts.Mutes...)
	}
	if a.leaderless() {
		r.Unknown = append(r.Unknown, "the present state: without a leader, this manager shows what it knew last")
	}
	for _, p := range a.problems.OfKind(health.Unknown).List {
		r.Unknown = append(r.Unknown, p.Warning)
	}
	if a.problems.Wrong() {
		r.State = overview.Bad
	} else if len(r.Unknown) > 0 {
		r.State = unknown
	}
	return r
}

// costs says in one line which writes the loss of each node with kept volumes would cost, or returns "".
func (a *answers) costs() string {
	byName := map[string]string{}
	for _, l := range a.losses {
		byName[l.Node] = l.NodeID
	}

	var parts []string
	for _, name := range slices.SortedFunc(maps.Keys(byName), sortorder.NaturalCompare) {
		parts = append(parts, name+": "+advice.CostOfNode(a.losses, byName[name]))
	}

	return strings.Join(parts, "; ")
}

// states returns the states of items, those that need a look first.
func states() []overview.Mark {
	return []overview.Mark{overview.Bad, overview.Busy, unknown, overview.Good, overview.Off}
}

// unlessUnknown returns the state of an item, or unknown if that is good only for lack of a result. own are the item's
// problems.
func unlessUnknown(state overview.Mark, own overview.Problems) overview.Mark {
	if state == overview.Good && len(own.OfKind(health.Unknown, health.Unchecked).List) > 0 {
		return unknown
	}

	return state
}

// markUnknown gives the state unknown to all items that are not known to be bad.
func markUnknown(items []item) {
	for i := range items {
		if items[i].State != overview.Bad {
			items[i].State = unknown
		}
	}
}

// sortedItems returns items sorted by state, then by their last backup, the oldest first, and then by name. The result is
// never nil, so that it is an array in JSON.
func sortedItems(items []item) []item {
	out := append([]item{}, items...)
	slices.SortFunc(out, func(x, y item) int {
		byState := slices.Index(states(), x.State) - slices.Index(states(), y.State)
		return cmp.Or(byState, x.Last.Compare(y.Last), sortorder.NaturalCompare(x.Name, y.Name))
	})
	return out
}

// stackItems returns the stacks, and the services that are in none.
func (a *answers) stackItems() (stacks, services []item) {
	byName := map[string]overview.Stack{}
	for _, svc := range a.services {
		s, name := overview.ServiceOf(svc, a.tasks[svc.ID], a.problems), svc.Spec.Labels[cluster.LabelStack]
		if name == "" {
			services = append(services, item{Name: svc.Spec.Name, State: s.Mark, Detail: s.Tasks + " tasks, " + s.Word})
			continue
		}
		stack := byName[name]
		stack.Add(svc, s)
		byName[name] = stack
	}
	deploys := map[string]skepapi.StackStatus{}
	for _, s := range a.stacks {
		deploys[s.Name] = s
	}
	for name, s := range byName {
		if deploys[name].Temporary {
			continue
		}
		it := item{Name: name, State: s.Mark, Detail: fmt.Sprintf("%s, %d/%d tasks", english.Count(s.Services, "service"), s.Running, s.Wanted)}
		if record := deploys[name]; record.Newest.Number != 0 {
			it.setRevision(record)
		}
		stacks = append(stacks, it)
	}
	return stacks, services
}

// setRevision adds the newest revision to the item of a stack, and the live one if that is another.
func (it *item) setRevision(s skepapi.StackStatus) {
	r := &s.Newest
	it.Revision, it.Outcome = r.Number, r.Phase

	if s.Live != 0 && s.Live != r.Number {
		it.Detail += fmt.Sprintf(", revision %d runs", s.Live)
	}
	it.Detail += fmt.Sprintf(", revision %d %s", r.Number, revision.Status(r))

	if s.Closed {
		it.Detail += ", an isolated copy"
	}

	if it.State == overview.Good && r.Phase.UnderWay() {
		it.State = overview.Busy
	}
}

// unreadyServices names the services that lack tasks or are being updated. Managers report that only if it lasts or fails.
func (a *answers) unreadyServices() (all []string) {
	for _, svc := range a.services {
		if s := overview.ServiceOf(svc, a.tasks[svc.ID], a.problems); s.Mark == overview.Busy && !s.Job {
			all = append(all, fmt.Sprintf("%s (%s tasks)", svc.Spec.Name, s.Tasks))
		}
	}
	slices.SortFunc(all, sortorder.NaturalCompare)
	return all
}

// hasManyErrors reports whether at least five and a fifth of a site's recent answers were server errors. The leader makes
// no problem of that if only a few clients get them.
func hasManyErrors(s skepapi.RoutedService) bool {
	r := s.Requests
	return r != nil && r.Recent.ServerErrors >= 5 && 5*r.Recent.ServerErrors >= r.Recent.Count
}

// explainsErrors reports whether a site has had a problem or a maintenance in the time of its recent answers.
func (a *answers) explainsErrors(s skepapi.RoutedService, now time.Time) bool {
	var stack string
	if at := slices.IndexFunc(a.services, func(x swarm.Service) bool { return x.ID == s.ID }); at >= 0 {
		stack = a.services[at].Spec.Labels[cluster.LabelStack]
	}

	return slices.ContainsFunc(a.timeline, func(h cluster.Happening) bool {
		ofSite := h.Kind == cluster.HappenedProblem && h.ServiceID == s.ID || h.Kind == cluster.HappenedMaintenance && h.Stack == stack

		return ofSite && (h.Ended.IsZero() || now.Sub(h.Ended) < skepapi.RecentRequests)
	})
}

// siteItems returns an item for each service with addresses, under the first of them.
func (a *answers) siteItems() (all []item) {
	for _, s := range a.gateway.Services {
		if len(s.URLs) == 0 {
			continue
		}
		site := overview.SiteOf(s, a.gateway.Enabled, a.problems)
		if a.problems.OfService(s.ID, "").OfKind(health.Certificate).Wrong() {
			site.Mark, site.Word = overview.Bad, "gets no certificate"
		}
		site.Mark = unlessUnknown(site.Mark, a.problems.OfService(s.ID, ""))
		it := item{Name: s.URLs[0].URL, State: site.Mark, Detail: s.Name + ", " + site.Word}
		if others := s.URLs[1:]; len(others) > 0 {
			it.Detail += ", also at " + others[0].URL
			if len(others) > 1 {
				it.Detail += fmt.Sprintf(" and %d more", len(others)-1)
			}
		}
		if r := s.Requests; r != nil && r.Recent.Count > 0 && (it.State != overview.Bad || r.Recent.ServerErrors > 0) {
			it.Detail += fmt.Sprintf(", %d of %d recent answers were 5xx", r.Recent.ServerErrors, r.Recent.Count)
			if it.State == overview.Good && hasManyErrors(s) {
				it.State = overview.Busy
			}
		}
		if _, unreached := a.unreached[s.Name]; unreached {
			it.Detail += ", not reached from this computer"
			if it.State == overview.Good {
				it.State = unknown
			}
		}
		all = append(all, it)
	}
	return all
}

// backupItems returns the last backups of the swarm's state and of the services that have backups.
func (a *answers) backupItems(now time.Time) (all []item) {
	if a.backups == nil && len(a.failures) > 0 {
		return nil
	}
	const state = "swarm state" // no service has this name
	last, gaps := map[string]time.Time{}, map[string][]string{}
	for _, b := range a.backups {
		name := b.Owner
		if b.Kind == cluster.BackupSwarm {
			name = state
		}
		if b.State == cluster.BackupDone && b.Stored() && b.Suspect == "" && b.Time().After(last[name]) {
			last[name], gaps[name] = b.Time(), b.Uncovered
		}
	}
	add := func(name string, problems overview.Problems) {
		it := item{Name: name, State: overview.Busy, Detail: "none yet", Last: last[name]}
		if !it.Last.IsZero() {
			it.State, it.Detail = overview.Good, age(now.Sub(it.Last))+" ago"
		}
		if len(gaps[name]) > 0 {
			it.Detail += "; not covered: " + strings.Join(gaps[name], ", ")
		}
		if problems.Wrong() {
			it.State = overview.Bad
		}
		all = append(all, it)
	}
	if problems := a.problems.OfKind(health.SwarmBackup, health.TargetOwner); problems.Wrong() || !last[state].IsZero() {
		add(state, problems)
	}
	for _, s := range a.services {
		o := labels.Parse(s.Spec.Labels)
		failsByDefault := a.problems.OfService(s.ID, "").OfKind(health.Backup).Wrong()
		if o.Backup != "" || !o.NoBackup() && (!last[s.Spec.Name].IsZero() || failsByDefault) {
			add(s.Spec.Name, a.problems.OfService(s.ID, "").OfKind(health.Backup))
			if it := &all[len(all)-1]; it.State == overview.Busy && len(cluster.Copies(&s.Spec)) > 0 && len(cluster.NamedVolumes(&s.Spec)) == 0 &&
				len(a.problems.OfService(s.ID, "").OfKind(health.Writes).List) == 0 {
				it.State, it.Detail = overview.Off, "none yet; of its uploaded files, only a written folder or file is backed up"
			}
		}
	}
	return all
}

// restoreItems returns the result of the restore check for each stack that has had one.
func (a *answers) restoreItems(now time.Time) (all []item) {
	for _, s := range a.stacks {
		c := s.RestoreCheck
		if c.Tried.IsZero() {
			continue
		}

		it := item{Name: s.Name, State: overview.Good, Detail: "none", Last: c.Worked}
		if !c.Worked.IsZero() {
			it.Detail = age(now.Sub(c.Worked)) + " ago, " + advice.DescribeCheck(c)
		}

		switch {
		case a.problems.Filter(func(p *skepapi.ProblemStatus) bool { return p.Stack == s.Name }).OfKind(health.RestoreCheck).Wrong():
			it.State, it.Detail = overview.Bad, "does not start; last success: "+it.Detail
		case c.Obstacle != "":
			it.State, it.Detail = overview.Busy, "cannot run: "+c.Obstacle+"; last success: "+it.Detail
		case c.Failure != nil: // its services no longer want the check
			continue
		}
		all = append(all, it)
	}

	return all
}
