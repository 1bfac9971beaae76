package plan

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/api/specdiff"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
)

// checkVariables adds the values that services lose, and the variables that are blank for the first time.
func (f *riskFinder) checkVariables(have *State) {
	var unset []string
	if !f.plan.OnlyValues {
		unset = f.plan.Content.Unset
	}

	found := len(f.risks)
	for _, s := range f.plan.Steps {
		if s.Verb == skepapi.Update && s.Service != nil {
			f.checkEmptied(s, have.Service(s.Name), unset)
			f.checkEnvFiles(s, have.Content(have.LiveID).Service(s.Name))
		}
	}
	emptiesField := len(f.risks) > found

	last := have.Live()
	if !emptiesField && last.Stack != nil {
		f.checkReferences(have, last.Stack)
	}

	for _, name := range unset {
		if slices.Contains(last.Unset, name) {
			continue
		}

		remedy := f.storeRemedy(name)
		f.addRisk(cluster.VariableBlank, name, "", "the variable "+name+" is not set, and so is blank", remedy)
		if !emptiesField && mentions(last, name) { // also where it has left no reference
			f.addEmptied(name)
		}
	}
}

// checkEmptied adds a risk for each variable that an update empties in the environment of a service. It does not matter
// why: a CI system passes a secret that it lacks as an empty variable.
func (f *riskFinder) checkEmptied(s Step, live *swarm.Service, unset []string) {
	before, after := specdiff.Fields(live.Spec, nil), specdiff.Fields(s.Service.Spec, nil)

	for _, c := range s.Changes {
		value, isSet := after[c.Field]
		emptied := strings.HasPrefix(c.Field, "environment.") && isSet && value == ""

		// Without its address, a port would be published at all addresses.
		losesAddress := len(unset) > 0 && strings.HasSuffix(c.Field, labels.PublishAddress)
		if before[c.Field] == "" || !emptied && !losesAddress {
			continue
		}

		text, remedy := "it would lose the value of "+c.Field, ""
		if len(unset) > 0 {
			text += ", and these variables are not set: " + strings.Join(unset, ", ")
			remedy = fmt.Sprintf("Store it with 'skep stack set %s NAME=VALUE'", f.plan.Stack.Name)
		}
		f.addRisk(cluster.VariableEmptied, s.Name+" "+c.Field, s.Name, text, remedy)
	}
}

func (f *riskFinder) storeRemedy(name string) string {
	const text = "Store it with 'skep stack set %s %s=VALUE', or as %[2]s= if it should be empty"

	return fmt.Sprintf(text, f.plan.Stack.Name, name)
}

// mentions reports whether the files of a content use a variable.
func mentions(c revision.Content, name string) bool {
	use := regexp.MustCompile(`\$\{?` + regexp.QuoteMeta(name) + `\b`)

	return slices.ContainsFunc(c.Texts, func(t compose.Text) bool { return use.MatchString(t.Content) })
}

// checkReferences adds a risk for each variable that becomes empty within a longer text, such as a URL or a command.
func (f *riskFinder) checkReferences(have *State, live *compose.Stack) {
	var running cluster.BoundValues
	if have.Record != nil {
		running = have.Record.Running
	}

	before, after := blankReferences(live, running), blankReferences(f.plan.Content.Stack, f.plan.Values)
	for _, name := range slices.Sorted(maps.Keys(after)) {
		if wasBlank, wasUsed := before[name]; after[name] && wasUsed && !wasBlank {
			f.addEmptied(name)
		}
	}
}

// blankReferences reports for each variable to which a stored stack refers whether it is blank in one of its places.
func blankReferences(stack *compose.Stack, values cluster.BoundValues) map[string]bool {
	stored, blank := values.AllVariables(), map[string]bool{}
	for _, s := range stack.Services {
		for _, text := range references.Texts(s.Spec) {
			for _, r := range references.In(text) {
				blank[r.Name] = blank[r.Name] || stored[r.Name] == "" && r.Default == ""
			}
		}
	}

	return blank
}

func (f *riskFinder) addEmptied(name string) {
	text := "the variable " + name + " had a value in the last deploy, and is empty now"
	f.addRisk(cluster.VariableEmptied, name, "", text, "")
}

// checkEnvFiles adds a risk if the env files of a service have become empty, as when a CI system writes them from a
// secret that it lacks. former is the service in the live revision, or nil.
func (f *riskFinder) checkEnvFiles(s Step, former *compose.Service) {
	hasEnvFiles := s.Service.AllVariables || len(s.Service.EnvFiles) > 0
	if former == nil || !hasEnvFiles {
		return
	}

	had := revision.EnvFileVariables(former)
	staying := revision.VariableNames(s.Service)
	stays := func(name string) bool { return slices.Contains(staying, name) }
	isEmpty := len(revision.EnvFileVariables(s.Service)) == 0 && !slices.ContainsFunc(had, stays)

	if len(had) > 0 && isEmpty {
		text := "it would lose all variables of its env files, such as " + had[0]
		f.addRisk(cluster.VariableEmptied, s.Name+" env_file", s.Name, text, "")
	}
}
