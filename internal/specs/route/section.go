package route

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// section is the labels below a prefix. Its methods remove the labels that they read, so that close can report
// the others.
type section struct {
	p      *parser
	labels map[string]label // by the rest of the name, in lower case
	first  string           // the name of one label, for problems of the whole section
	effect string           // of a label that is not valid or not understood
	failed bool
}

type label struct{ name, value string }

// split removes the labels PREFIX.NAME… and yields one section for each NAME, sorted.
func (s *section) split(prefix, effect string) func(yield func(string, *section) bool) {
	parts := map[string]*section{}
	for _, key := range slices.Sorted(maps.Keys(s.labels)) {
		rest, is := strings.CutPrefix(key, prefix)
		if !is {
			continue
		}
		name, rest, _ := strings.Cut(rest, ".")
		if parts[name] == nil {
			parts[name] = &section{p: s.p, labels: map[string]label{}, first: s.labels[key].name, effect: effect}
		}
		parts[name].labels[rest] = s.labels[key]
		delete(s.labels, key)
	}
	return func(yield func(string, *section) bool) {
		for _, name := range slices.Sorted(maps.Keys(parts)) {
			if !yield(name, parts[name]) {
				return
			}
		}
	}
}

// take removes a label and returns it. Called for that alone, it accepts a label that has no effect.
func (s *section) take(key string) (label, bool) {
	l, has := s.labels[key]
	delete(s.labels, key)
	return l, has
}

// fail reports a problem with a label, with the section's effect, and marks the section as failed.
func (s *section) fail(label, reason string) {
	s.p.problem(label, reason, s.effect)
	s.failed = true
}

// ignore reports the labels that begin with one of the prefixes as ignored.
func (s *section) ignore(reason string, prefixes ...string) {
	for key, l := range s.labels {
		if slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) }) {
			s.p.problem(l.name, reason, ignored)
			delete(s.labels, key)
		}
	}
}

// refuse fails the section for the labels that begin with prefix, and reports them as one problem.
func (s *section) refuse(reason, prefix string) {
	before := len(s.labels)
	s.dismiss(reason, s.effect, prefix)
	s.failed = s.failed || len(s.labels) < before
}

// tolerate runs read, whose problems have another effect and do not fail the section. It reports whether there were none.
func (s *section) tolerate(effect string, read func()) bool {
	oldEffect, oldFailed := s.effect, s.failed
	defer func() { s.effect, s.failed = oldEffect, oldFailed }()
	s.effect, s.failed = effect, false
	read()
	return !s.failed
}

// dismiss removes the labels that begin with one of the prefixes, and reports them as one problem.
func (s *section) dismiss(reason, effect string, prefixes ...string) {
	first := ""
	for key, l := range s.labels {
		if slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) }) {
			first = min(cmp.Or(first, l.name), l.name)
			delete(s.labels, key)
		}
	}
	if first != "" {
		s.p.problem(first, reason, effect)
	}
}

const unsupported = "not supported"

// close reports the labels that have not been read.
func (s *section) close() {
	for _, l := range s.labels {
		s.fail(l.name, unsupported)
	}
	clear(s.labels)
}

// read parses a label. It returns otherwise if the label is not set or not valid.
func read[T any](s *section, key string, otherwise T, parse func(string) (T, error)) T {
	l, has := s.take(key)
	if !has {
		return otherwise
	}
	v, err := parse(l.value)
	if err != nil {
		s.fail(l.name, err.Error())
		return otherwise
	}
	return v
}

// require reports a missing label.
func (s *section) require(key string) {
	if _, has := s.labels[key]; !has {
		s.fail(s.first, "the option "+key+" is missing")
	}
}

// text reads a value that may appear in a header.
func (s *section) text(key, otherwise string) string {
	return read(s, key, otherwise, func(v string) (string, error) {
		if strings.ContainsFunc(v, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }) {
			return "", fmt.Errorf("%q has a control character", v)
		}
		return v, nil
	})
}

func (s *section) boolean(key string, otherwise bool) bool {
	return read(s, key, otherwise, func(v string) (bool, error) {
		b, err := strconv.ParseBool(v)
		if err != nil {
			return false, fmt.Errorf("%q is neither true nor false", v)
		}
		return b, nil
	})
}

func (s *section) number(key string, otherwise, lowest, highest int64) int64 {
	return read(s, key, otherwise, func(v string) (int64, error) {
		n, err := strconv.ParseInt(v, 10, 64)
		if err != nil || n < lowest || n > highest {
			return 0, fmt.Errorf("%q is not a number from %d to %d", v, lowest, highest)
		}
		return n, nil
	})
}

// duration reads a duration, or a number of seconds.
func (s *section) duration(key string, otherwise time.Duration) time.Duration {
	return read(s, key, otherwise, func(v string) (time.Duration, error) {
		d, err := time.ParseDuration(v)
		if err != nil {
			d, err = time.ParseDuration(v + "s")
		}
		if err != nil || d < 10*time.Millisecond {
			return 0, fmt.Errorf("%q is not a duration of 10ms or more", v)
		}
		return d, nil
	})
}

// word reads one of some words, in any case.
func (s *section) word(key, otherwise string, words ...string) string {
	return read(s, key, otherwise, func(v string) (string, error) {
		if !slices.Contains(words, strings.ToLower(v)) {
			return "", fmt.Errorf("%q is none of %s", v, strings.Join(words, ", "))
		}
		return strings.ToLower(v), nil
	})
}

func (s *section) path(key string) string {
	return read(s, key, "", func(v string) (string, error) {
		if !strings.HasPrefix(v, "/") || strings.ContainsFunc(v, func(r rune) bool { return r <= ' ' }) {
			return "", fmt.Errorf("%q is not a path", v)
		}
		return v, nil
	})
}

func (s *section) regexp(key string) *regexp.Regexp {
	s.require(key)
	return read(s, key, nil, s.p.regexps.compile)
}

// regexps reads a list of regular expressions. A comma in a repetition such as {1,3} does not separate them.
func (s *section) regexps(key string) []*regexp.Regexp {
	return read(s, key, nil, func(list string) (all []*regexp.Regexp, err error) {
		for _, pattern := range patternInList.FindAllString(list, -1) {
			if pattern = strings.TrimSpace(pattern); pattern == "" {
				continue
			}
			re, err := s.p.regexps.compile(pattern)
			if err != nil {
				return nil, err
			}
			all = append(all, re)
		}
		return all, nil
	})
}

var patternInList = regexp.MustCompile(`(\{\d+,\d*\}|[^,])+`)

func (s *section) networks(key string) []netip.Prefix {
	return read(s, key, nil, func(v string) ([]netip.Prefix, error) { return prefixes(splitList(v)) })
}

// table reads the labels PREFIX NAME as headers, by their names in lower case. It returns nil if there are none.
func (s *section) table(prefix string) (headers map[string]string) {
	for key, l := range s.labels {
		name, is := strings.CutPrefix(key, prefix)
		if !is {
			continue
		}
		if value := s.text(key, ""); !settable(name) {
			s.fail(l.name, fmt.Sprintf("%q is not a valid header", name))
		} else if headers == nil {
			headers = map[string]string{name: value}
		} else {
			headers[name] = value
		}
	}
	return headers
}

func (s *section) list(key string) []string { return splitList(s.text(key, "")) }

// names reads a list of middlewares. The names keep the suffix of a provider other than Docker's.
func (s *section) names(key string) []string {
	l, _ := s.take(key)
	names := splitList(l.value)
	for i, name := range names {
		names[i] = localName(name)
	}
	return names
}

func localName(name string) string {
	return strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(name), "@docker"), "@swarm")
}

func splitList(s string) (items []string) {
	for item := range strings.SplitSeq(s, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}
