package dashboard

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// variableTable is the tab Variables.
type variableTable struct {
	Rows                 []valueRow
	Form                 *form // adds values; the rows are a part of it
	OfPreviews, Revealed bool

	// Pending names the values that do not run yet, and Deferred those of them that need a deploy.
	Pending, Deferred string
	CanApply          bool // applyValues would give the services one of them
}

// valueRow is a variable, a secret or a login. editPairs reads its fields.
type valueRow struct {
	Noun, Name string
	Value      string // empty unless it is shown
	Shown      bool
	HasLines   bool // an input element would drop its line breaks
	Missing    bool // it is not stored
	State      overview.Status
}

// CanSetValues reports whether the client may set the values of the stack. A preview has none of its own.
func (s *stackView) CanSetValues() bool { return s.Trusted && s.Git.Preview == nil }

func (s *stackView) valuesForm() *form {
	return &form{Action: "stacks/" + url.PathEscape(s.Name) + "/values"}
}

// addApplyInputs adds the fields with which setValues applies the values, if the stack has a revision or a commit for that.
func (s *stackView) addApplyInputs(f *form) {
	deployed := s.Deploys.Live != 0
	if deployed {
		f.Inputs = append(f.Inputs, input{
			Name: "now", Label: "Apply the change now", Kind: kindCheckbox, Value: "yes",
			Hint: "Values that are pending already are applied with it.",
		})
	}

	r := s.Git.Runs.Newest()
	stopped := r.Phase == cluster.Failed || r.Phase == cluster.Blocked
	runs := deployed && r.Commit.ID == s.Git.Wanted
	if s.Git.Follow == nil || !stopped || runs {
		return
	}

	in := input{Name: "newest", Label: "Try the failed commit again with it: " + r.Commit.Subject, Kind: kindCheckbox}
	if deployed {
		in.Hint = "Otherwise the live commit gets the change."
	}
	if !deployed || len(obstaclesOf(r)) > 0 {
		in.Value = "yes" // checked by default, since the new values may remove the commit's obstacles
	}
	f.Inputs = append(f.Inputs, in)
}

func readVariables(ctx context.Context, v *visit, s *stackView) (any, error) {
	if !s.CanSetValues() {
		return nil, errs.Deniedf("only an admin sets the values of a stack or, if it is sealed, a client with the role operate; a preview has none of its own")
	}
	t := variableTable{Form: s.valuesForm(), OfPreviews: v.FormValue("previews") == "1", Revealed: v.FormValue("reveal") != ""}
	var in skepapi.DeployInput
	err := v.get(ctx, stackRoute(s.Name, "values"), url.Values{"previews": {v.FormValue("previews")}}, &in)
	followsGit := s.Git.Follow != nil
	t.Form.addValueInputs(followsGit)
	if t.OfPreviews {
		t.Form.Inputs = append(t.Form.Inputs, input{Name: "previews", Kind: kindHidden, Value: "1"})
	} else {
		s.addApplyInputs(t.Form)
		t.Rows = missingValues(s.Git.Runs.Newest(), in.StackValues)
	}
	for _, name := range slices.Sorted(maps.Keys(in.Variables)) {
		value := in.Variables[name]
		row := valueRow{Noun: "variable", Name: name, HasLines: strings.ContainsAny(value, "\r\n")}
		if t.Revealed {
			row.Value, row.Shown = value, true
		}
		t.Rows = append(t.Rows, row)
	}
	for _, name := range slices.Sorted(maps.Keys(in.Secrets)) {
		t.Rows = append(t.Rows, valueRow{Noun: "secret", Name: name})
	}
	for _, name := range slices.Sorted(maps.Keys(in.Logins)) {
		t.Rows = append(t.Rows, valueRow{Noun: "login", Name: name})
	}
	if !t.OfPreviews {
		t.addStates(in, followsGit && s.Git.Wanted != "")
	}

	return t, err
}

// addStates gives the rows their states, and adds those of values that were removed and still run. redeploys means that
// the stack can deploy its commit again.
func (t *variableTable) addStates(in skepapi.DeployInput, redeploys bool) {
	states := map[[2]string]overview.Status{}
	var pending, deferred []string

	for _, p := range in.Pending {
		state := overview.Status{Mark: overview.Busy, Word: p.Reason.Describe()}
		switch p.Reason {
		case skepapi.Unused:
			state.Mark = overview.Off
		case skepapi.Undone:
			state.Mark = overview.Bad
		case skepapi.NeedsDeploy:
			deferred = append(deferred, cmp.Or(p.Name, string(p.Kind)))
		}
		if p.Reason != skepapi.Unused {
			pending = append(pending, cmp.Or(p.Name, string(p.Kind)))
		}

		states[[2]string{string(p.Kind), p.Name}] = state
		if !in.Has(p) {
			state.Word = "removed, " + state.Word
			t.addRemoved(valueRow{Noun: string(p.Kind), Name: p.Name, Missing: true, State: state})
		}
	}
	t.Pending, t.Deferred = joinNames(pending), joinNames(deferred)
	t.CanApply = len(pending) > len(deferred) || len(deferred) > 0 && redeploys

	others := overview.Status{Mark: overview.Busy, Word: "pending"}
	if in.Deployed {
		others = overview.Status{Mark: overview.Good, Word: "live"}
	}
	for i, row := range t.Rows {
		if row.Noun != "login" { // no service runs with a login
			t.Rows[i].State = cmp.Or(row.State, states[[2]string{row.Noun, row.Name}], others)
		}
	}
}

// addRemoved adds the row of a value that is not stored, unless the newest commit needs it and it has one.
func (t *variableTable) addRemoved(row valueRow) {
	if !slices.ContainsFunc(t.Rows, func(r valueRow) bool { return r.Noun == row.Noun && r.Name == row.Name }) {
		t.Rows = append(t.Rows, row)
	}
}

// missingValues returns the variables and secrets for lack of which a commit has failed or is held, and which are still
// not stored.
func missingValues(commit *cluster.Revision, stored cluster.StackValues) (rows []valueRow) {
	obstacles := slices.Clone(obstaclesOf(commit))
	for _, r := range heldFor(commit) {
		if r.Code == cluster.VariableBlank {
			obstacles = append(obstacles, cluster.Obstacle{Needs: cluster.NeedsVariable, Subject: r.Subject})
		}
	}
	for _, o := range obstacles {
		_, hasVariable := stored.Variables[o.Subject]
		_, hasSecret := stored.Secrets[o.Subject]
		needsVariable := o.Needs == cluster.NeedsVariable && o.Subject != "" // without a Subject, the whole .env is missing
		if needsVariable && !hasVariable || o.Needs == cluster.NeedsSecret && !hasSecret {
			state := overview.Status{Mark: overview.Bad, Word: "needed by the newest commit"}
			rows = append(rows, valueRow{Noun: string(o.Needs), Name: o.Subject, Missing: true, State: state})
		}
	}
	return rows
}
