package dashboard

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// stackRow is a stack in a list.
type stackRow struct {
	overview.Stack
	Name    string
	Updated time.Time
	Git     gitStatus
}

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

const pathSeals = "/skep/seals"

// seal returns the seal of a stack, or nil if none is known. Managers before 1.2 answer with an error.
func (s *source) seal(ctx context.Context, name string) *cluster.Seal {
	all, _ := read[[]cluster.SealStatus](ctx, s, pathSeals)
	if at := slices.IndexFunc(all, func(x cluster.SealStatus) bool { return x.Stack == name }); at >= 0 {
		return &all[at].Seal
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

func showStacks(ctx context.Context, v *visit) (*view, error) {
	names, services, err := v.stacks(ctx)
	if err != nil {
		return nil, err
	}
	query := v.FormValue("q")
	var rows []stackRow
	followed, _ := readDetails[[]gitStatus](ctx, v.source, pathFollows) // the tab Git shows the error
	for _, g := range followed {
		if g.Active() && services[g.Stack] == nil {
			names = append(names, g.Stack)
		}
	}
	slices.SortFunc(names, compareNatural)
	for _, name := range names {
		serviceRows, err := v.rows(ctx, services[name])
		if err != nil {
			return nil, err
		}
		row := stackRow{Name: name, Git: findGitStatus(followed, name)}
		row.Mark, row.Word = overview.Off, "not deployed yet"
		for i, s := range services[name] {
			row.Add(s, serviceRows[i].Service)
			if s.UpdatedAt.After(row.Updated) {
				row.Updated = s.UpdatedAt
			}
		}
		if f, run := row.Git.Follow, row.Git.Newest(); f != nil && f.Err != "" {
			row.Mark, row.Word = overview.Bad, "repository cannot be read"
		} else if row.Git.Active() && run != nil && run.Outcome == cluster.OutcomeFailed {
			row.Mark, row.Word = overview.Bad, "deploy failed"
		}
		if matches(query, row.Name, row.Word) {
			rows = append(rows, row)
		}
	}
	return listView("stacks", "Stacks", query, map[string]any{"Rows": rows, "Total": len(names), "Query": query}), nil
}

// stackView is the page of a stack. Its tabs share it.
type stackView struct {
	Name      string
	Tab       string
	Rows      []serviceRow
	Usage     bool
	Sealed    bool
	Revisions []revisionRow
	Texts     []compose.Text // the files as they were written, if File was made of them
	Resolved  bool           // the user has asked for the resolved form
	Editable  bool           // File is shown in the form, instead of Texts
	File      string
	Number    int  // of the revision that the file is from
	Old       bool // it is not the newest
	// Author is the limited client that has written that revision, or "". Revision is its id.
	Author, Revision string

	Status    cluster.StackStatus
	Addresses []link
	Git       gitStatus
	Previews  []gitStatus

	Edit                 *form // of the values
	OfPreviews, Revealed bool  // Edit is for the previews; it has the values of variables

	Admin, CanSetValues, CanRedeploy bool
}

// revisionRow is a revision in the history of a stack.
type revisionRow struct {
	deploy.Revision
	Services int
	Newest   bool
}

func (h *Handler) stackTab(tab string) page {
	return func(ctx context.Context, v *visit) (*view, error) {
		name := v.PathValue("name")
		_, services, err := v.stacks(ctx)
		if err != nil {
			return nil, err
		}
		shown := newStackView(ctx, v, name, tab, services[name])
		switch tab {
		case "file", "history":
			if err = shown.history(ctx, v, h.stackClient(v)); errdefs.IsNotFound(err) && shown.Git.Active() {
				err = nil // no commit was deployed yet
			}
		case "values":
			err = shown.readValues(ctx, v)
		case "git":
			var all []gitStatus
			all, err = read[[]gitStatus](ctx, v.source, pathFollows)
			shown.Previews = previewsOf(all, name)
		case "":
			if len(services[name]) == 0 && shown.Git.Stack == "" {
				return nil, errs.NotFoundf("nothing found in stack: %s", name)
			}
			shown.Rows, err = v.rows(ctx, services[name])
			addLastLines(v.source, shown.Rows)
			shown.Usage = slices.ContainsFunc(shown.Rows, func(r serviceRow) bool { return r.Usage != nil })
		}
		return &view{Title: name, Section: "stacks", Template: "stack", Data: shown, Search: everything}, err
	}
}

// newStackView reads what all tabs of a stack show.
func newStackView(ctx context.Context, v *visit, name, tab string, services []swarm.Service) *stackView {
	can := v.can(ctx)
	s := &stackView{Name: name, Tab: tab, Editable: true, Sealed: v.seal(ctx, name) != nil, Admin: can.Administer}
	s.Git = gitStatusOf(ctx, v.source, name)
	trusted := can.Administer || can.Change && s.Sealed
	s.CanSetValues, s.CanRedeploy = trusted && s.Git.Preview == nil, trusted && s.Git.Active()
	all, _ := readDetails[[]cluster.StackStatus](ctx, v.source, "/skep/stacks") // managers before 1.2 lack the route
	if at := slices.IndexFunc(all, func(x cluster.StackStatus) bool { return x.Name == name }); at >= 0 {
		s.Status = all[at]
	}
	addresses := addressesOf(ctx, v.source, services)
	for _, svc := range services {
		s.Addresses = append(s.Addresses, addresses[svc.ID]...)
	}
	s.Addresses = serviceRow{Addresses: s.Addresses}.FirstAddresses()
	return s
}

// history fills in the revisions and the file of one of them: of the newest, unless the request
// names another.
func (s *stackView) history(ctx context.Context, v *visit, stacks stack.Client) error {
	all, err := cached(ctx, v.source, "revisions "+s.Name, func(ctx context.Context) ([]deploy.Revision, error) {
		return stacks.Revisions(ctx, s.Name)
	})
	if err != nil {
		return err
	}
	wanted, _ := strconv.Atoi(v.FormValue("revision")) // 0 is the newest
	for i, r := range all {
		s.Revisions = append(s.Revisions, revisionRow{r, len(r.Stack.Services), i == 0})
		if r.Number == wanted || wanted == 0 && i == 0 {
			s.File, s.Number, s.Old, s.Author, s.Revision = r.File, r.Number, i > 0, r.Author, r.ID
			s.Texts, s.Resolved = r.Texts, v.FormValue("resolved") != ""
			s.Editable = s.Resolved || len(r.Texts) == 0
			if s.Tab == "file" && !s.Editable && selfContained(ctx, v, stacks, r) {
				s.File, s.Editable = r.Texts[0].Content, true
			}
		}
	}
	return nil
}

// selfContained reports whether the text of a revision can be deployed as it was written.
func selfContained(ctx context.Context, v *visit, stacks stack.Client, r deploy.Revision) bool {
	ok, _ := cached(ctx, v.source, "self-contained "+r.ID, func(ctx context.Context) (bool, error) {
		return stacks.SelfContained(ctx, r), nil
	})
	return ok
}
