package dashboard

import (
	"context"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// variableTable is the tab Variables.
type variableTable struct {
	Rows                 []valueRow
	Form                 *form // adds values; the rows are a part of it
	OfPreviews, Revealed bool
}

// valueRow is a variable, a secret or a login. editPairs reads its fields.
type valueRow struct {
	Noun, Name string
	Value      string // empty unless it is shown
	Shown      bool
	Missing    bool // the newest commit needs it
}

// CanSetValues reports whether the client may set the values of the stack. A preview has none of its own.
func (s *stackView) CanSetValues() bool { return s.Trusted && s.Git.Preview == nil }

func (s *stackView) valuesForm() *form {
	return &form{Action: "stacks/" + url.PathEscape(s.Name) + "/values"}
}

// addRedeployInput adds the field with which setValues deploys the values, if the stack has a commit for that.
func (s *stackView) addRedeployInput(f *form) {
	if s.Git.Follow == nil || len(s.Git.Runs) == 0 {
		return
	}
	f.Inputs = append(f.Inputs, input{Name: "redeploy", Label: "Deploy the change now", Kind: kindCheckbox, Value: "yes"})
	if r := s.Git.Runs.Newest(); (r.Phase == cluster.Failed || r.Phase == cluster.Held) && r.Commit.ID != s.Git.Wanted {
		in := input{Name: "newest", Label: "Try the failed commit again with it: " + r.Commit.Subject, Kind: kindCheckbox}
		if in.Hint = "Otherwise the live commit gets the change."; len(obstaclesOf(r)) > 0 {
			in.Value = "yes" // checked by default, since the new values may remove the commit's obstacles
		}
		f.Inputs = append(f.Inputs, in)
	}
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
		s.addRedeployInput(t.Form)
		t.Rows = missingValues(s.Git.Runs.Newest(), in.StackValues)
	}
	for _, name := range slices.Sorted(maps.Keys(in.Variables)) {
		row := valueRow{Noun: "variable", Name: name}
		if value := in.Variables[name]; t.Revealed && !strings.ContainsAny(value, "\r\n") { // a field would drop line breaks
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
	return t, err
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
			rows = append(rows, valueRow{Noun: string(o.Needs), Name: o.Subject, Missing: true})
		}
	}
	return rows
}
