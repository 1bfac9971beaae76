package stackcopy

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/references"
)

// A promotion must not take a value of one stack to the other. A revision has references to most, but it also has those
// that came from the shell or from env files, and those that shaped its files.

// checkFixed returns an error if the two stacks differ in a variable that only a deploy of the files can change. One that
// names nothing but images may differ.
func (p *Promotion) checkFixed() error {
	from, to := p.From.Content.Stack, p.To.stack()
	if from.Untraced {
		return p.errDeployAgain()
	}

	usage, stored := revision.UsageOf(from), p.To.Values.AllVariables()
	names := slices.Concat(slices.Collect(maps.Keys(from.Fixed)), slices.Collect(maps.Keys(stored)))

	var differing []string
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if !usage.IsFixed(name) || namesOnlyImages(p.From.Content.Texts, name) {
			continue
		}

		if sum, isListed := from.Fixed[name]; isListed && sum == "" && from.Given[name] == "" { // release 1.3 has not recorded it
			return p.errDeployAgain()
		}

		used, wanted := cmp.Or(from.Fixed[name], from.Given[name], cluster.VariableSum("")), cmp.Or(to.Given[name], cluster.VariableSum(""))
		if value, isStored := stored[name]; isStored {
			wanted = cluster.VariableSum(value)
		}
		if used != wanted {
			differing = append(differing, name)
		}
	}

	const profiles = "COMPOSE_PROFILES"
	if p.From.Values.Variables[profiles] != stored[profiles] && !slices.Contains(differing, profiles) {
		differing = append(differing, profiles)
	}
	if len(differing) == 0 {
		return nil
	}

	return errs.Conflictf("nothing was changed, because %s was built or deployed with values in which %s differs: %s. A promotion "+
		"builds nothing and reads no files. Store the same values in both, or deploy %[2]s from its files", p.From.Name, p.To.Name,
		strings.Join(differing, ", "))
}

func (p *Promotion) errDeployAgain() error {
	return errs.Conflictf("the revision of %s is from an earlier release, which did not record the values that it used: "+
		"deploy %[1]s again, and then promote it", p.From.Name)
}

// namesOnlyImages reports whether the files use a variable, and only in the field image.
func namesOnlyImages(texts []compose.Text, name string) (used bool) {
	mention := regexp.MustCompile(`\b` + regexp.QuoteMeta(name) + `\b`)

	for _, t := range texts {
		for line := range strings.Lines(t.Content) {
			line = strings.TrimSpace(line)
			if strings.HasPrefix(line, "#") || !mention.MatchString(line) {
				continue
			}
			if !strings.HasPrefix(line, "image:") {
				return false
			}
			used = true
		}
	}

	return used
}

// fileDefault returns the default that the files give a variable, as in ${NAME:-default}.
func fileDefault(texts []compose.Text, name string) (value string, found bool) {
	pattern := regexp.MustCompile(`\$\{` + regexp.QuoteMeta(name) + `:?-([^}$]*)\}`)
	for _, t := range texts {
		if m := pattern.FindStringSubmatch(t.Content); m != nil {
			return m[1], true
		}
	}

	return "", false
}

// unstoredValues returns what a content has in place of the variables that its stack did not store.
func unstoredValues(stack *compose.Stack) map[string]string {
	values := map[string]string{}

	for _, s := range stack.Services {
		for _, text := range references.Texts(s.Spec) {
			for _, r := range references.In(text) {
				if r.Optional {
					values[r.Name] = max(values[r.Name], r.Default) // the places may have different defaults, and the result must not vary
				}
			}
		}
	}

	return values
}

// replaceUnstored gives the references of the promoted stack the values that To has without storing them, in place of
// those of From. It returns an error if To lacks one.
func (p *Promotion) replaceUnstored() error {
	stored, present := p.To.Values.AllVariables(), unstoredValues(p.To.stack())
	missing := map[string]bool{}

	replace := func(r references.Reference) string {
		value, isPresent := present[r.Name]
		usual, hasDefault := fileDefault(p.From.Content.Texts, r.Name)
		formerUsual, _ := fileDefault(p.To.texts(), r.Name)

		switch _, isStored := stored[r.Name]; {
		case isStored:
			r = references.Reference{Name: r.Name, Optional: stored[r.Name] == "", Default: usual}
		case isPresent && value != formerUsual: // it is from the .env of To
			r.Optional, r.Default = true, value
		case hasDefault:
			r.Optional, r.Default = true, usual
		case isPresent:
			r.Optional, r.Default = true, ""
		case !r.Optional || r.Default != "":
			missing[r.Name] = true
		}

		return r.String()
	}

	for i := range p.stack.Services {
		s := &p.stack.Services[i]
		p.replaceEnvFiles(s)
		s.Spec = references.Rewrite(s.Spec, func(at references.Place, text string) string {
			if at.Field == references.Environment && revision.IsFromEnvFile(s, at.Key) {
				return text // it is that of To
			}
			return references.Replace(text, replace)
		})
	}

	if len(missing) == 0 {
		return nil
	}

	return errs.Conflictf("nothing was changed, because %s lacks variables that the revision of %s needs: %s. Store them with "+
		"'skep stack set %[1]s NAME=VALUE'", p.To.Name, p.From.Name, strings.Join(slices.Sorted(maps.Keys(missing)), ", "))
}

// warnOfUninherited names the stored variables that the services of From get without naming them, and that To lacks.
func (p *Promotion) warnOfUninherited() {
	usage := revision.UsageOf(p.stack)

	var names []string
	for _, name := range slices.Sorted(maps.Keys(p.From.Values.Variables)) {
		_, isStored := p.To.Values.Variables[name]
		isNew := !revision.UsageOf(p.To.stack()).Uses(name) || slices.ContainsFunc(p.stack.Services, func(s compose.Service) bool { return s.AllVariables })
		if !isStored && isNew && usage.Uses(name) {
			names = append(names, name)
		}
	}

	if len(names) > 0 {
		p.warn("only %s stores these variables, and %s runs without them: %s", p.From.Name, p.To.Name, strings.Join(names, ", "))
	}
}
