package dashboard

import (
	"context"
	"net/url"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// stacks returns the stacks with the services that each has.
func (s *source) stacks(ctx context.Context) (names []string, services map[string][]swarm.Service, err error) {
	all, err := s.services(ctx)
	services = map[string][]swarm.Service{}
	for _, svc := range all {
		if ns := svc.Spec.Labels[compose.LabelStack]; ns != "" {
			if services[ns] == nil {
				names = append(names, ns)
			}
			services[ns] = append(services[ns], svc)
		}
	}
	slices.SortFunc(names, compareNatural)
	return names, services, err
}

// servicesOfStack returns the services of a stack. It returns an error if the stack does not exist, or if the client may
// not see it.
func (s *source) servicesOfStack(ctx context.Context, name string) ([]swarm.Service, error) {
	_, services, err := s.stacks(ctx)
	if err != nil || len(services[name]) > 0 {
		return services[name], err
	}

	// A stack has no services before its first deploy has created them, and after its removal.
	deploys, _ := readDetails[[]skepapi.StackStatus](ctx, s, pathStacks)
	git, _ := readDetails[[]gitStatus](ctx, s, pathFollows)
	removals, _ := readDetails[[]skepapi.RemovedStack](ctx, s, pathRemovals)
	exists := slices.ContainsFunc(deploys, func(d skepapi.StackStatus) bool { return d.Name == name }) ||
		slices.ContainsFunc(removals, func(r skepapi.RemovedStack) bool { return r.Name == name }) ||
		findGitStatus(git, name).Stack != "" || s.seal(ctx, name) != nil
	if !exists {
		return nil, errs.NotFoundf("no such stack: %s", name)
	}

	return nil, nil
}

const pathSeals = "/skep/seals"

// seal returns the seal of a stack, or nil if none is known.
func (s *source) seal(ctx context.Context, name string) *cluster.Seal {
	if st := sealStatus(ctx, s, name); st != nil {
		return &st.Seal
	}
	return nil
}

// sealStatus is like seal, and adds what the managers say about it.
func sealStatus(ctx context.Context, s *source, name string) *skepapi.SealStatus {
	all, _ := read[[]skepapi.SealStatus](ctx, s, pathSeals)
	if at := slices.IndexFunc(all, func(x skepapi.SealStatus) bool { return x.Stack == name }); at >= 0 {
		return &all[at]
	}
	return nil
}

func (v *visit) stackLinks(ctx context.Context) (out []link, err error) {
	names, _, err := v.stacks(ctx)
	for _, n := range names {
		out = append(out, link{n, Path + "stacks/" + n})
	}
	return out, err
}

// stackView is the page of a stack. Each tab has the part that it reads.
type stackView struct {
	application
	Tab  string
	Rows []serviceRow
	Can  abilities
	// Trusted means that the client may set its values and deploy its commits.
	Trusted bool
	Part    any

	client stack.Client
}

// URL returns the address of the page.
func (s *stackView) URL() string { return stackURL(s.Name) }

// LogsBetween returns the address of the logs of a period.
func (s *stackView) LogsBetween(since, until time.Time) string {
	return s.URL() + "/logs?" + url.Values{"since": {since.Format(time.RFC3339)}, "until": {until.Format(time.RFC3339)}}.Encode()
}

// stackTab returns a page of a stack. readPart returns stackView.Part, and may be nil.
func (h *Handler) stackTab(tab string, readPart func(context.Context, *visit, *stackView) (any, error)) page {
	return func(ctx context.Context, v *visit) (*view, error) {
		name := v.PathValue("name")
		services, err := v.servicesOfStack(ctx, name)
		if err != nil {
			return nil, err
		}
		s := &stackView{Tab: tab, Can: v.can(ctx), client: h.stackClient(v)}
		if s.Rows, err = v.rows(ctx, services); err != nil {
			return nil, err
		}
		git, _ := read[[]gitStatus](ctx, v.source, pathFollows)
		deploys, _ := readDetails[[]skepapi.StackStatus](ctx, v.source, pathStacks)
		s.application = newApplication(name, s.Rows, git, deploys)
		s.readLive(ctx, v.source)
		s.readRemoval(ctx, v.source)
		s.Trusted = s.Can.Administer || s.Can.Change && v.seal(ctx, name) != nil
		shown := &view{Title: name, Section: "stacks", Template: "stack", Data: s, Search: everything}
		if s.Git.Draft() && tab != "variables" {
			shown.Template = "setup"
			s.Part, err = readSetup(ctx, v, s)
		} else if readPart != nil {
			s.Part, err = readPart(ctx, v, s)
		}
		return shown, err
	}
}

// contents returns the contents of the revisions in a history that are kept, the newest first.
func (s *stackView) contents(ctx context.Context, v *visit, history skepapi.History) ([]revision.Content, error) {
	// Contents take long to read, so they are cached for longer than the history. The key keeps the two in step.
	newest := history.Revisions.Find(func(r *cluster.Revision) bool { return r.ConfigID != "" })
	all, err := cached(ctx, v.source, "contents "+s.Name+" "+newest.ConfigID, func(ctx context.Context) ([]revision.Content, error) {
		return s.client.Contents(ctx, s.Name)
	})
	if errdefs.IsNotFound(err) && (s.Git.Active() || s.Removal.Name != "") { // nothing is deployed
		return nil, nil
	}
	return all, err
}

// stackOverview is the first tab.
type stackOverview struct {
	Problems   problemList
	Usage      bool
	Period     string
	Happenings []happening // the newest first
	Older      []happening
	Err        string // why the happenings are not known
}

// happening is an entry of the timeline, with the address of the logs of its time.
type happening struct {
	mark
	Logs string
}

// Times returns how often the problem has occurred.
func (h happening) Times() int { return h.Returns + 1 }

// logsOf returns the address of the logs that explain an entry. For a problem, these are the logs around its start.
func (s *stackView) logsOf(h cluster.Happening) string {
	since, until := h.Time, h.Ended
	if !until.After(since) { // it has not ended, or was an instant
		until = since.Add(time.Hour)
	}
	if h.Kind != cluster.HappenedProblem {
		return s.LogsBetween(since, until)
	}

	const before, atMost = time.Minute, 10 * time.Minute // a problem is found after its cause
	until = since.Add(min(until.Sub(since), atMost))

	return s.LogsBetween(since.Add(-before), until) + "&at=" + url.QueryEscape(since.Format(time.RFC3339))
}

const firstHappenings = 8

func readOverview(ctx context.Context, v *visit, s *stackView) (any, error) {
	addLastLines(v.source, s.Rows)
	o := stackOverview{
		Problems: v.listProblems(ofStack(v.problems(ctx), s.Name)).withNotesApart(), Period: periodOf(v),
		Usage: slices.ContainsFunc(s.Rows, func(r serviceRow) bool { return r.Usage != nil }),
	}
	ctx, cancel := context.WithTimeout(ctx, detailTime)
	defer cancel()
	all, err := v.happenings(ctx, s.Name, o.Period)
	if err != nil {
		o.Err = message(err)
	}
	all, _ = firstRows(all)
	for _, h := range all {
		o.Happenings = append(o.Happenings, happening{newMark(h), s.logsOf(h)})
	}
	if len(all) > firstHappenings {
		o.Happenings, o.Older = o.Happenings[:firstHappenings], o.Happenings[firstHappenings:]
	}
	return o, nil
}

// stackSettings is the tab Settings.
type stackSettings struct {
	Site      *form               // nil if the client may not set values
	Seal      *skepapi.SealStatus // nil unless the stack is sealed
	Databases *databaseRecipes
}

func readStackSettings(ctx context.Context, v *visit, s *stackView) (any, error) {
	settings := stackSettings{Seal: sealStatus(ctx, v.source, s.Name)}
	if !s.CanSetValues() {
		return settings, nil
	}
	var in skepapi.DeployInput
	if err := v.get(ctx, stackRoute(s.Name, "values"), nil, &in); err != nil {
		return nil, err
	}
	settings.Site = s.valuesForm()
	settings.Site.addSiteInputs(in.StackValues)
	s.addApplyInputs(settings.Site)
	if s.Git.Follow == nil {
		return settings, nil
	}

	history, _ := historyOf(ctx, v.source, s.Name) // the page File shows the errors
	all, _ := s.contents(ctx, v, history)
	if texts := liveContent(history, all).Texts; len(texts) > 0 {
		settings.Databases = newDatabaseRecipes(texts[0].Name, texts[0].Content)
	}

	return settings, nil
}
