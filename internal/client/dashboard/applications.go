package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// application is a stack with its condition.
type application struct {
	overview.Status
	Name      string
	Addresses []link
	Git       gitStatus
	Deploys   skepapi.StackStatus
	Removal   skepapi.RemovedStack
	// Live is the revision that visitors get. It is zero if there is none.
	Live *cluster.Revision
}

// newApplication describes a stack, given the rows of its services. The stack has the worst state of these services,
// apart from busy jobs, so it counts as healthy after a failed revision has been rolled back.
func newApplication(name string, rows []serviceRow, git []gitStatus, deploys []skepapi.StackStatus) application {
	a := application{Name: name, Git: findGitStatus(git, name), Status: overview.Status{Mark: overview.Off, Word: "not deployed yet"}}
	if at := slices.IndexFunc(deploys, func(s skepapi.StackStatus) bool { return s.Name == name }); at >= 0 {
		a.Deploys = deploys[at]
	}
	for _, worse := range []overview.Status{ // from best to worst, since the last match counts
		{Mark: overview.Off, Word: "stopped"}, {Mark: overview.Good, Word: "running"},
		{Mark: overview.Busy, Word: "starting"}, {Mark: overview.Bad, Word: "needs attention"},
	} {
		if slices.ContainsFunc(rows, func(r serviceRow) bool { return r.Mark == worse.Mark && !(r.Job && r.Mark == overview.Busy) }) {
			a.Status = worse
		}
	}
	deploying := a.Git.Runs.Newest().Phase.Unbuilt() || a.Deploys.Newest.Phase.UnderWay()
	if a.Git.Draft() {
		a.Word = "not set up yet"
	} else if a.Mark != overview.Bad && deploying {
		a.Mark, a.Word = overview.Busy, "deploying"
	}
	for _, r := range rows {
		a.Addresses = append(a.Addresses, r.Addresses...)
	}
	a.Addresses = serviceRow{Addresses: a.Addresses}.FirstAddresses()
	return a
}

// readLive sets Live. It reads the history only if the newest revision does not serve.
func (a *application) readLive(ctx context.Context, s *source) {
	a.Live = &a.Deploys.Newest
	if a.Live.Number == 0 || a.Live.Phase.Serves() {
		return
	}

	history, _ := readDetails[skepapi.History](ctx, s, stackRoute(a.Name, "revisions"))
	a.Live = liveRevision(history.Revisions)
}

// Subject returns the subject line of the live commit, or "" if it is not known.
func (a application) Subject() string {
	return cmp.Or(a.Live.Commit.Subject, a.Git.subjectOf(a.Live.Commit.ID))
}

// applicationRow is a stack in the list.
type applicationRow struct {
	application
	Problems []overview.Incident
	Day      *dayOfRequests // nil unless it has an address, and its figures are known
	Data     dataCover
	Muted    bool // its alerts are held back by a mute of this stack
}

// dataCover says how the volumes with the data of a stack are backed up.
type dataCover struct {
	Volumes int
	Oldest  time.Time // of their last backups; zero if one has none
}

// hasData reports whether the loss of a volume would matter to its services.
func hasData(o skepapi.NodeVolume) bool {
	return o.Directory == "" && !strings.Contains(o.Name, cluster.AsideMark) && (o.Kept || o.HoldsReplica() || !o.LastBackup.IsZero())
}

// applicationList is the first page.
type applicationList struct {
	Steps    []nextStep
	Problems problemList // those of no stack
	Rows     []applicationRow
	Others   []serviceRow // of no stack
	More     int          // the number of further services of no stack
	Total    int
	Query    string
	Usage    bool
	// MutedUntil is zero unless all alerts are muted.
	MutedUntil time.Time
	// CanAdd is false if the client is limited to stacks that all exist.
	CanAdd bool
}

const (
	pathStacks  = "/skep/stacks"
	firstOthers = 10 // services of no stack that the first page shows
)

// showApplications returns the first page, with the stacks and the services of no stack that match the search in q.
func showApplications(ctx context.Context, v *visit) (*view, error) {
	all, err := v.services(ctx)
	if err != nil {
		return nil, err
	}
	rows, err := v.rows(ctx, all)
	if err != nil {
		return nil, err
	}
	list, byStack := applicationList{Query: v.FormValue("q")}, map[string][]serviceRow{}
	for i, r := range rows {
		if name := all[i].Spec.Labels[compose.LabelStack]; name != "" {
			byStack[name] = append(byStack[name], r)
		} else if r.Name != cluster.GatewayService && matches(list.Query, r.Name, r.Image, r.Word) {
			list.Others, list.Usage = append(list.Others, r), list.Usage || r.Usage != nil
		}
	}
	slices.SortStableFunc(list.Others, func(a, b serviceRow) int { return badFirst(a.Mark, b.Mark) })
	list.Others, list.More = list.Others[:min(len(list.Others), firstOthers)], max(0, len(list.Others)-firstOthers)
	git, _ := readDetails[[]gitStatus](ctx, v.source, pathFollows)
	for _, g := range git {
		if g.Active() && byStack[g.Stack] == nil {
			byStack[g.Stack] = nil // adds the key: the stack is listed although it has no services yet
		}
	}
	removals, _ := readDetails[[]skepapi.RemovedStack](ctx, v.source, pathRemovals)
	for _, r := range removals {
		if byStack[r.Name] == nil {
			byStack[r.Name] = nil
		}
	}
	problems := v.allProblems(ctx)
	list.Problems = v.listProblems(problems.Filter(func(p *skepapi.ProblemStatus) bool {
		_, listed := byStack[p.Stack]
		return !listed
	})).withNotesApart()
	list.Total, list.Steps = len(byStack), nextSteps(ctx, v, len(byStack) > 0)
	allowed := v.can(ctx).Stacks // empty if any name is allowed
	list.CanAdd = len(allowed) == 0 || slices.ContainsFunc(allowed, func(name string) bool {
		_, listed := byStack[name]
		return !listed || slices.ContainsFunc(removals, func(r skepapi.RemovedStack) bool { return r.Name == name && !r.Removed.IsZero() })
	})
	if list.Total > 0 {
		list.Rows = applicationRows(ctx, v.source, byStack, git, problems.WithoutNotes())
	}
	list.Rows = slices.DeleteFunc(list.Rows, func(r applicationRow) bool {
		return !matches(list.Query, r.Name, r.Word, r.Subject(), fmt.Sprint(r.Addresses))
	})

	alerts, _ := readDetails[skepapi.AlertList](ctx, v.source, pathAlerts) // the page of alerts shows the error
	list.MutedUntil = mutedUntil(alerts.Mutes, "")
	for i, r := range list.Rows {
		list.Rows[i].Muted = !mutedUntil(alerts.Mutes, r.Name).IsZero()
	}

	return listView("stacks", "Stacks", list.Query, list), nil
}

// applicationRows describes stacks by their services. Those with problems come first.
func applicationRows(ctx context.Context, s *source, services map[string][]serviceRow, git []gitStatus, problems overview.Problems) []applicationRow {
	deploys, _ := readDetails[[]skepapi.StackStatus](ctx, s, pathStacks)
	figures := cachedInBackground(s, "a day of figures", 20*time.Second, func(ctx context.Context) (skepapi.Figures, error) {
		const allStacks, hours = "", 24 // the last hour is the one that has begun
		return s.figures(ctx, allStacks, time.Now().Truncate(time.Hour).Add(-(hours-1)*time.Hour), hours)
	})
	volumes := cachedInBackground(s, "volumes with data", 15*time.Second, s.nodeVolumes)
	var rows []applicationRow
	for _, name := range slices.SortedFunc(maps.Keys(services), compareNatural) {
		owns := func(service string) bool {
			return slices.ContainsFunc(services[name], func(r serviceRow) bool { return r.FullName() == service })
		}
		row := applicationRow{application: newApplication(name, services[name], git, deploys), Problems: ofStack(problems, name).Incidents()}
		row.readLive(ctx, s)
		row.readRemoval(ctx, s)
		if len(row.Addresses) > 0 && len(figures.Series) > 0 {
			row.Day = newDayOfRequests(sumOfFigures(figures, owns))
		}
		for _, o := range volumes {
			if keepsDataOf(o, name, services[name]) {
				// A volume without a backup has the zero time, which is before all others.
				if row.Data.Volumes++; row.Data.Volumes == 1 || o.LastBackup.Before(row.Data.Oldest) {
					row.Data.Oldest = o.LastBackup
				}
			}
		}
		rows = append(rows, row)
	}
	slices.SortStableFunc(rows, func(a, b applicationRow) int {
		withProblemsFirst := min(len(b.Problems), 1) - min(len(a.Problems), 1) // their number does not matter
		return cmp.Or(badFirst(a.Mark, b.Mark), withProblemsFirst)
	})
	return rows
}

// ofStack returns the problems of a stack and of its services.
func ofStack(all overview.Problems, name string) overview.Problems {
	return all.Filter(func(p *skepapi.ProblemStatus) bool { return p.Stack == name })
}
