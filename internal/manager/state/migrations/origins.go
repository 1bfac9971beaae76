package migrations

import (
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/references"
)

// minSearched is the length from which a value counts as copied if a text of unknown origin contains it.
const minSearched = 4

// origins says which texts of a content of an earlier release have come from which variables. It is found by comparing
// the files as they were written with their resolved form.
type origins struct {
	stored cluster.BoundValues
	// secretNamed returns a secret of the stack, or nil.
	secretNamed func(string) *cluster.Secret

	// places has the texts with variables, and own the environment of each service that gets all stored variables. Both
	// are by the names of services in the files.
	places map[string]map[references.Place]interpolation
	own    map[string][]string

	// values has those that the variables had, as far as they are known. unknown has the variables that have had several.
	values  map[string]variableValue
	unknown map[string]bool
	// fixed has the variables that cannot have references, and confirmed those of them that had their stored value.
	fixed, confirmed map[string]bool

	// foreign has the texts from files that were not kept, such as env files, which may have used any variable.
	foreign  []string
	untraced bool

	// resolved has the fields of the resolved file that cannot have references, by their paths.
	resolved map[string]string
}

// variableValue is the value of a variable when the files were read.
type variableValue struct {
	text  string
	isSet bool
}

// originsOf traces the variables of a content.
func (k *keptStack) originsOf(c *revision.Content, stored cluster.BoundValues) *origins {
	o := &origins{
		stored: stored, secretNamed: k.secret, places: map[string]map[references.Place]interpolation{}, own: map[string][]string{},
		values: map[string]variableValue{}, unknown: map[string]bool{}, fixed: map[string]bool{}, confirmed: map[string]bool{},
	}

	source := k.sourceOf(c)
	if source != nil && !o.trace(source) {
		source = nil
	}
	if source != c {
		o.followEdits(c, source)
	}

	o.dropUnknown()
	o.fixCopies()

	return o
}

// trace compares the two forms of a content's files, and reports whether it has both.
func (o *origins) trace(c *revision.Content) bool {
	written, err := parseFiles(c.Texts...)
	if err != nil || !isResolved(c.File) {
		return false
	}
	resolved, err := parseFiles(compose.Text{Content: c.File})
	if err != nil {
		return false
	}

	for _, s := range c.Stack.Services {
		o.traceService(s.Name, written, resolved)
	}
	o.traceOthers(written, resolved)
	o.settleValues()

	return true
}

// isResolved reports whether the file of a content has the values of its variables, and refers to no env file.
func isResolved(file string) bool {
	return file != "" && len(mentions(file)) == 0 && !strings.Contains(file, "\n    env_file:")
}

func (o *origins) traceService(name string, written, resolved *composeFiles) {
	from, to, stored := written.service(name), resolved.service(name), o.stored.AllVariables()
	o.places[name] = map[references.Place]interpolation{}
	inherits := from.dotEnv && !from.extends && !written.resets
	var own []string

	for at, text := range from.texts {
		if at.Field == references.Environment {
			own, inherits = append(own, at.Key), inherits && !strings.Contains(at.Key, "$")
		}

		// An unset variable leaves its name without a value, which parseFiles takes for a variable again.
		result, found := to.texts[at]
		hasResult := found && len(mentions(result)) == 0 && from.words[at.Field] == to.words[at.Field]

		in, plain := parseInterpolation(text)
		switch {
		case !hasResult || !plain || !in.match(unescape(result), stored):
			o.fix(mentions(at.Key + " " + text)...)
		case len(in.uses) > 0:
			o.places[name][at] = in
		}
	}

	service := &compose.Service{AllVariables: inherits, OwnVariables: slices.Sorted(slices.Values(own))}
	if inherits {
		o.own[name] = service.OwnVariables
	}

	for variable := range o.stored.Variables {
		if revision.Inherits(service, variable) {
			text, isSet := to.texts[references.Place{Field: references.Environment, Key: variable}]
			o.observe(variable, variableValue{unescape(text), isSet})
		}
	}

	for at, text := range to.texts {
		_, isWritten := from.texts[at]
		_, isStored := o.stored.Variables[at.Key]
		isInherited := at.Field == references.Environment && isStored && revision.Inherits(service, at.Key)
		if !isWritten && !isInherited {
			o.foreign = append(o.foreign, unescape(text))
		}
	}
}

// traceOthers fixes the variables in the fields that cannot have references. Compose normalizes many of those, so they can
// only confirm a stored value.
func (o *origins) traceOthers(written, resolved *composeFiles) {
	stored, last := o.stored.AllVariables(), written.lastOthers()
	o.resolved, o.untraced = resolved.lastOthers(), written.partial || written.resets

	for _, other := range written.others {
		o.fix(mentions(other.text)...)
	}

	results := maps.Clone(o.resolved)
	for at, name := range o.resolved {
		if m := secretNamePath.FindStringSubmatch(at); m != nil && o.secretNamed(name) != nil {
			results["secrets."+m[1]+".content"] = strings.ReplaceAll(string(o.secretNamed(name).Spec.Data), "$", "$$")
		}
	}

	for at, text := range results {
		source, isWritten := last[at]
		if !isWritten && written.partial {
			o.foreign = append(o.foreign, unescape(text))
		}

		if in, plain := parseInterpolation(source); plain && len(in.uses) > 0 && in.match(unescape(text), stored) {
			for _, use := range in.uses {
				o.confirmed[use.name] = o.confirmed[use.name] || use.result == stored[use.name]
			}
		}
	}
}

// settleValues derives the values of variables from their uses. A default says nothing, unless it is also the stored value.
func (o *origins) settleValues() {
	results := map[string][]string{}
	for _, places := range o.places {
		for _, in := range places {
			for _, use := range in.uses {
				results[use.name] = append(results[use.name], use.result)
				if use.result != use.fallback {
					o.observe(use.name, variableValue{use.result, true})
				}
			}
		}
	}

	stored := o.stored.AllVariables()
	for name, all := range results {
		allAre := func(text string) bool { return !slices.ContainsFunc(all, func(x string) bool { return x != text }) }

		value, observed := o.values[name]
		storedText, isStored := stored[name]
		switch {
		case observed && value.text != "" && !allAre(value.text):
			o.unknown[name] = true
		case observed:
		case isStored && (storedText == "" || allAre(storedText)):
			o.values[name] = variableValue{storedText, true}
		default:
			o.values[name] = variableValue{}
		}
	}
}

func (o *origins) observe(name string, value variableValue) {
	if earlier, found := o.values[name]; found && earlier != value {
		o.unknown[name] = true
	}

	o.values[name] = value
}

func (o *origins) fix(names ...string) {
	for _, name := range names {
		o.fixed[name] = true
	}
}

// followEdits applies the origins of source to a content without files, such as an edit in the dashboard. They hold for
// the texts that have stayed the same. source may be nil.
func (o *origins) followEdits(c, source *revision.Content) {
	o.untraced = true
	clear(o.confirmed)

	for _, s := range c.Stack.Services {
		var former swarm.ServiceSpec
		if found := source.Service(s.Spec.Name); found != nil {
			former = found.Spec
		}

		before, after := references.Texts(former), references.Texts(s.Spec)
		all := maps.Clone(before)
		maps.Copy(all, after)

		for at := range all {
			text, stays := after[at]
			if old, was := before[at]; old != text || was != stays {
				o.noteEdit(s.Name, at, text)
			}
		}
	}
}

// noteEdit records that a place of a service has another text than the files gave it.
func (o *origins) noteEdit(service string, at references.Place, text string) {
	o.foreign = append(o.foreign, text)
	for _, use := range o.places[service][at].uses {
		o.unknown[use.name] = true
	}

	own, inherits := o.own[service]
	if !inherits || at.Field != references.Environment || slices.Contains(own, at.Key) {
		return
	}

	o.own[service] = append(own, at.Key)
	if _, isStored := o.stored.Variables[at.Key]; isStored {
		o.unknown[at.Key] = true
	}
}

// dropUnknown fixes the variables whose values are unknown, and all that share a text with one.
func (o *origins) dropUnknown() {
	for _, places := range o.places {
		for at, in := range places {
			if !slices.ContainsFunc(in.uses, func(use variableUse) bool { return o.unknown[use.name] }) {
				continue
			}

			delete(places, at)
			for _, use := range in.uses {
				o.fix(use.name)
			}
		}
	}

	for name := range o.unknown {
		o.fix(name)
		delete(o.values, name)
		delete(o.confirmed, name)
	}
}

// fixCopies fixes the stored variables that a file which was not kept may have copied, as a line of .env can. A reference
// would change only some of their places.
func (o *origins) fixCopies() {
	stored := o.stored.AllVariables()
	isFromFile := func(name string) bool {
		_, isStored := stored[name]
		return !isStored && name != cluster.HostVariable
	}

	for name, value := range o.values {
		if isFromFile(name) && value.text != "" {
			o.foreign = append(o.foreign, value.text)
		}
	}
	o.untraced = o.untraced || len(o.foreign) > 0 || slices.ContainsFunc(slices.Collect(maps.Keys(o.fixed)), isFromFile)

	foreign := strings.Join(o.foreign, "\x00")
	for name, text := range stored {
		if value, known := o.values[name]; known {
			text = value.text
		}
		if len(text) >= minSearched && strings.Contains(foreign, text) {
			o.fix(name)
		}
	}
}
