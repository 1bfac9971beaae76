package reader

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/tree"
	"github.com/sirupsen/logrus"
)

// report records the fields that a swarm does not support, unless they are harmless or switched off.
func (p *Project) report(found []loader.UnsupportedAttribute) {
	for _, f := range found {
		if row := rowOf(f.Path); row.Treatment != Harmless && f.Value != false && f.Value != "" {
			p.ignoreAt(f.Path, row.Effect)
		}
	}
}

// ignore records a field of a service that has no effect, and the consequence.
func (p *Project) ignore(service, field, consequence string) {
	p.ignoreAt(tree.NewPath("services").Next(service)+tree.Path("."+field), consequence)
}

// ignoreAt is like ignore for any field.
func (p *Project) ignoreAt(path tree.Path, consequence string) {
	parts := slices.DeleteFunc(path.Parts(), func(part string) bool { return part == tree.PathMatchList })
	field := tree.NewPath(parts...).String()
	if at, found := slices.BinarySearch(p.Ignored, field); !found {
		p.Ignored = slices.Insert(p.Ignored, at, field)
	}
	if len(parts) > 2 {
		field = fmt.Sprintf("%s %s: %s", strings.TrimSuffix(parts[0], "s"), tree.Path(parts[1]), tree.NewPath(parts[2:]...))
	}
	p.warnings = append(p.warnings, field+" is ignored: "+consequence)
}

// note records a note for the user, once.
func (p *Project) note(format string, args ...any) {
	if n := fmt.Sprintf(format, args...); !slices.Contains(p.Notes, n) {
		p.Notes = append(p.Notes, n)
	}
}

// listening is held by the reader that receives the messages of the global logger.
var listening sync.Mutex

// listen turns compose-go's log messages into notes of a project.
func listen(p *Project) (restore func()) {
	listening.Lock()
	log := logrus.StandardLogger()
	out, hooks := log.Out, log.ReplaceHooks(logrus.LevelHooks{})
	log.SetOutput(io.Discard)
	log.AddHook(noteHook{p})
	return func() {
		log.SetOutput(out)
		log.ReplaceHooks(hooks)
		listening.Unlock()
	}
}

type noteHook struct{ *Project }

func (noteHook) Levels() []logrus.Level { return []logrus.Level{logrus.WarnLevel, logrus.ErrorLevel} }

func (n noteHook) Fire(e *logrus.Entry) error {
	unset := regexp.MustCompile(`^The "(.*)" variable is not set`).FindStringSubmatch(e.Message)
	at := ""
	if unset != nil {
		at, n.unset = n.referred[unset[1]], append(n.unset, unset[1])
	}
	switch {
	case strings.Contains(e.Message, "the attribute `version` is obsolete"):
		// This attribute is in every older file for swarms, and has no effect.
	case at != "":
		n.note("%s: the variable %q is not set. Defaulting to a blank string. In single quotes a value keeps its $.", at, unset[1])
	default:
		n.note("%s", e.Message)
	}
	return nil
}
