package stack

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
)

// minRecognized is the length from which a value that an edit leaves in a variable is taken for that value. Shorter ones
// occur by chance.
const minRecognized = 8

// OnRunning is On for a service that runs. In the commands and labels that the edit writes, ${NAME} stands for the value
// that the service has there, as in the result of references.Separate.
func (e Edit) OnRunning(spec swarm.ServiceSpec) (swarm.ServiceSpec, error) {
	_, values := references.Separate(spec)
	return e.resolved(spec, variableTexts{masked: values})
}

// variableTexts says what takes the place of variables in the texts that an edit writes.
type variableTexts struct {
	// masked has the text for ${NAME} in commands and labels, by NAME.
	masked map[string]string
	// environment has pairs of a value and its text, by the name of an entry of the environment.
	environment map[string][]string
}

// resolved is On with texts in place of variables. If spec has masks, they fit the result.
func (e Edit) resolved(spec swarm.ServiceSpec, texts variableTexts) (swarm.ServiceSpec, error) {
	edited, err := e.On(spec)
	if err != nil {
		return edited, err
	}

	before, former, masks := references.Texts(spec), references.MasksOf(spec.Labels), references.Masks{}
	edited = references.Rewrite(edited, func(at references.Place, text string) string {
		old, existed := before[at]
		switch unmasked := references.Unmask(text, texts.masked); {
		case existed && old == text:
			if mask, masked := former[at.String()]; masked {
				masks[at.String()] = mask
			}
		case at.Field == references.Environment:
			return strings.NewReplacer(texts.environment[at.Key]...).Replace(text)
		case unmasked != text:
			masks[at.String()] = text
			return unmasked
		}

		return text
	})

	delete(edited.Labels, labels.StackReferences)
	if len(former) > 0 && len(masks) > 0 {
		edited.Labels[labels.StackReferences] = masks.Label()
	}

	return edited, nil
}

// storedTexts returns the references with which a stored service keeps following the values of the one that runs.
func storedTexts(stored, live swarm.ServiceSpec) variableTexts {
	_, values := references.Separate(live)
	texts := variableTexts{masked: maps.Clone(values), environment: map[string][]string{}} // a fixed variable stays a value

	running := references.Texts(live)
	for at, template := range references.Texts(stored) {
		all := referencesIn(template)
		present := references.Values(references.Display(template), running[at])

		for _, name := range slices.Sorted(maps.Keys(all)) {
			_, masked := values[name]
			switch {
			case at.Field != references.Environment && masked:
				texts.masked[name] = all[name].String()
			case at.Field == references.Environment && len(present[name]) >= minRecognized:
				texts.environment[at.Key] = append(texts.environment[at.Key], present[name], all[name].String())
			}
		}
	}

	return texts
}

// inFile returns the texts for the file of a stack with some stored variables.
func (t variableTexts) inFile(stored map[string]string) variableTexts {
	out := variableTexts{masked: map[string]string{}, environment: map[string][]string{}}
	for name, text := range t.masked {
		out.masked[name] = forFile(text, stored)
	}
	for name, pairs := range t.environment {
		for _, text := range pairs {
			out.environment[name] = append(out.environment[name], forFile(text, stored))
		}
	}

	return out
}

// noteOwnVariables records which entries of its environment a service that gets all variables sets by itself after an edit.
// An entry from another env file stays a value of its stack, since a promotion must not take it along.
func noteOwnVariables(s *compose.Service, before swarm.ServiceSpec) {
	if !s.AllVariables {
		return
	}

	old, edited := references.Texts(before), references.Texts(s.Spec)
	own := slices.DeleteFunc(slices.Clone(s.OwnVariables), func(name string) bool {
		at := references.Place{Field: references.Environment, Key: name}
		_, had := old[at]
		_, has := edited[at]
		return had && !has
	})

	for at, text := range edited {
		if former, had := old[at]; at.Field == references.Environment && (!had || former != text) {
			own = append(own, at.Key)
		}
	}
	s.OwnVariables = slices.Compact(slices.Sorted(slices.Values(own)))
}

// withoutAddedHostNames returns the edit for the files of a service, given how it changes the one that runs. The files
// get new host names only in place of their own, since the managers store further ones with the stack.
func (e Edit) withoutAddedHostNames(stored, live, edited swarm.ServiceSpec) (Edit, error) {
	before, after := plan.ClaimsIn(&live), plan.ClaimsIn(&edited)
	removed, added := without(before, after), without(after, before)
	if len(removed) > 0 && references.Has(stored.Labels[labels.HTTPHost]) {
		return nil, fmt.Errorf("%w: it has a variable for the host names", ErrNotInFile)
	}

	return func(spec *swarm.ServiceSpec) error {
		label := spec.Labels[labels.HTTPHost]
		if own := plan.ClaimsIn(spec); len(without(own, removed)) < len(own) {
			var names []string
			for _, claim := range slices.Concat(without(own, removed), added) {
				names = append(names, claim.String())
			}
			label = strings.Join(names, ",")
		}

		if err := e(spec); err != nil {
			return err
		}

		delete(spec.Labels, labels.HTTPHost)
		if label != "" {
			spec.Labels[labels.HTTPHost] = label
		}

		return nil
	}, nil
}

func without(all, others []labels.HostPath) []labels.HostPath {
	return slices.DeleteFunc(slices.Clone(all), func(claim labels.HostPath) bool { return slices.Contains(others, claim) })
}
