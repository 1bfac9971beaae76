package reader

import (
	"cmp"
	"maps"
	"os"
	"strings"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/interpolation"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/tree"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-dev/skep/internal/client/stack/compose"
	"github.com/skep-dev/skep/internal/errs"
)

// localFields are the fields whose values name a file, command or variable of the computer that deploys.
var localFields = strings.Fields(`
	include.[] include.[].path include.[].path.[] include.[].env_file include.[].env_file.[] include.[].project_directory
	services.*.extends.file services.*.volumes.[].source services.*.label_file services.*.label_file.[]
	services.*.env_file services.*.env_file.[] services.*.env_file.[].path
	services.*.build services.*.build.context services.*.build.dockerfile services.*.build.additional_contexts.* services.*.build.ssh.*
	configs.*.file configs.*.environment secrets.*.file secrets.*.environment secrets.*.x-command secrets.*.x-command.[]`)

// localInputs keeps the variables of the swarm's record from choosing what a deploy reads or runs on the user's computer.
// Another client may have set them.
type localInputs struct {
	all, own types.Mapping // the variables with and without those of the record

	// These describe the value that compose-go has just interpolated. If variable is empty, the record has no part in it.
	variable, ownValue string

	err error // the first refusal, which compose-go would report as a failed cast
}

// newLocalInputs reads the variables of a project again, without those of the swarm's record.
func newLocalInputs(p *Project, src compose.Source, details types.ConfigDetails) *localInputs {
	stored, notes := p.stored, p.Notes
	defer func() { p.stored, p.Notes = stored, notes }()
	p.stored.Variables = nil
	dirs := []string{details.WorkingDir}
	if cwd, err := os.Getwd(); err == nil && p.discovered {
		dirs = []string{cwd, details.WorkingDir}
	}
	for _, dir := range dirs {
		if vars, err := p.environment(src, dir); err == nil { // a file that needs the record's variables adds none
			src.Environ = vars.Values()
		}
	}
	return &localInputs{all: maps.Clone(details.Environment), own: types.NewMapping(src.Environ)}
}

// guard makes the interpolation fail where a variable of the record changes a local input.
func (l *localInputs) guard(o *interpolation.Options) {
	substitute := o.Substitute
	o.Substitute = func(text string, lookup template.Mapping) (string, error) {
		value, err := substitute(text, lookup)
		if l.variable = ""; err == nil {
			l.substituteOwn(text, lookup)
		}
		return value, err
	}
	check := func(field string, input func(value string) string) {
		next := o.TypeCastMapping[tree.Path(field)]
		o.TypeCastMapping[tree.Path(field)] = func(value string) (any, error) {
			if chosen := input(value); l.variable != "" && chosen != "" && chosen != input(l.ownValue) {
				l.err = cmp.Or(l.err, errs.Invalidf("the stack's variable %s would choose %.200q on this computer, in %s: "+
					"set %[1]s in your shell to the value that you want", l.variable, chosen, strings.ReplaceAll(field, ".[]", "")))
				return nil, l.err
			} else if next != nil {
				return next(value)
			}
			return value, nil
		}
	}
	for _, field := range localFields {
		check(field, func(value string) string { return value })
	}
	check("services.*.volumes.[]", bindSource)
	check("services.*.build.cache_from.[]", localCache)
	check("services.*.build.cache_to.[]", localCache)
	check("services.*.environment.[]", inheritedName)
	check("services.*.build.args.[]", inheritedName)
}

// substituteOwn sets variable and ownValue for a text.
func (l *localInputs) substituteOwn(text string, lookup template.Mapping) {
	l.ownValue, _ = template.SubstituteWithOptions(text, func(name string) (string, bool) { // empty if it needs the variable
		value, set := l.own[name]
		if actual, known := l.all[name]; !known || set && value == actual {
			return lookup(name)
		}
		l.variable = cmp.Or(l.variable, name)
		return value, set
	}, template.WithoutLogging)
}

// bindSource returns the path that an item of volumes mounts, or "".
func bindSource(item string) string {
	if v, err := format.ParseVolume(item); err == nil && v.Type == types.VolumeTypeBind {
		return v.Source
	}
	return ""
}

// localCache returns an item of cache_from or cache_to if it is a folder, or else "".
func localCache(item string) string {
	if !strings.Contains(item, "=local") {
		return ""
	}
	return item
}

// inheritedName returns the name of the variable whose value an item of environment takes from the shell, or "".
func inheritedName(item string) string {
	if strings.Contains(item, "=") {
		return ""
	}
	return item
}
