package template

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"text/template"
	"unicode"

	"github.com/skep-dev/skep/internal/errs"
)

// Task is the data that the templates of a service, secret or config can refer to. Its types must have no
// methods, because a template could call them.
type Task struct {
	Service struct {
		ID, Name string
		Labels   map[string]string
	}
	Node struct {
		ID, Hostname string
		Platform     struct{ Architecture, OS string }
	}
	Task struct{ ID, Name, Slot string }
}

// boundedFuncs replace the built-in functions with which a short template could produce gigabytes.
var boundedFuncs = template.FuncMap{
	"print":   func(args ...any) (string, error) { return bounded(fmt.Sprint(args...)) },
	"println": func(args ...any) (string, error) { return bounded(fmt.Sprintln(args...)) },
	"printf": func(format string, args ...any) (string, error) {
		if len(format) > 4096 || wideVerb.MatchString(format) {
			return "", errs.Invalidf("printf's format is too long, too wide or uses * or argument indexes")
		}
		return bounded(fmt.Sprintf(format, args...))
	},
	"html":     func(args ...any) (string, error) { return bounded(template.HTMLEscaper(args...)) },
	"js":       func(args ...any) (string, error) { return bounded(template.JSEscaper(args...)) },
	"urlquery": func(args ...any) (string, error) { return bounded(template.URLQueryEscaper(args...)) },
}

// wideVerb matches widths and precisions that have more than three digits or come from arguments, and
// explicit argument indexes.
var wideVerb = regexp.MustCompile(`[0-9]{4}|[*]|\[`)

// taskFuncs are Docker's functions for the templates of services.
var taskFuncs = template.FuncMap{
	// join takes the separator first.
	"join": func(s ...string) (string, error) {
		if len(s) == 0 {
			return "", errs.Invalidf("join needs a separator")
		}
		return joined(s[1:], s[0])
	},
}

// tagFuncs are Docker's functions for log tags.
var tagFuncs = template.FuncMap{
	"json": func(v any) (string, error) {
		data, err := json.Marshal(v)
		if err != nil {
			return "", err
		}
		return bounded(string(data))
	},
	"join": joined, "split": strings.Split, "lower": strings.ToLower, "upper": strings.ToUpper,
	"title": func(s string) string {
		before := ' '
		return strings.Map(func(r rune) rune {
			if !unicode.IsLetter(before) && !unicode.IsDigit(before) && before != '_' && before != '\'' {
				before = r
				return unicode.ToTitle(r)
			}
			before = r
			return r
		}, s)
	},
	"pad": func(s string, before, after int) (string, error) {
		if s == "" {
			return s, nil
		}
		if before < 0 || after < 0 || before > maxValue || after > maxValue {
			return "", errs.Invalidf("pad takes 0 to %d spaces", maxValue)
		}
		return bounded(strings.Repeat(" ", before) + s + strings.Repeat(" ", after))
	},
	"truncate": func(s string, length int) string { return s[:max(0, min(length, len(s)))] },
}

var errLong = errs.Invalidf("a template's value is longer than %d bytes", maxValue)

func joined(s []string, sep string) (string, error) {
	if len(s)*len(sep) > maxValue {
		return "", errLong
	}
	return bounded(strings.Join(s, sep))
}

func bounded(s string) (string, error) {
	if len(s) > maxValue {
		return "", errLong
	}
	return s, nil
}
