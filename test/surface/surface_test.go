package surface

import (
	"flag"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var record = flag.String("record", "", "replace the list by what this build offers, as the release of that name")

// TestTheLastReleaseStillWorks compares the list with what this build offers.
func TestTheLastReleaseStillWorks(t *testing.T) {
	today := offered(t)
	if *record != "" {
		replaceList(t, *record+".txt", today)
		return
	}

	missing := unannounced(lastRelease(t), today, readChangelog(t))
	for _, name := range slices.Sorted(maps.Keys(missing)) {
		t.Errorf("the last release had, and this build lacks: %s\n"+
			"Restore it, or add this item below \"### Breaking changes\" of the newest version in CHANGELOG.md:\n"+
			"- `%s`: WHAT TO DO INSTEAD.", missing[name], name)
	}
}

// replaceList writes a list, and removes the previous one.
func replaceList(t *testing.T, file string, lines []string) {
	t.Helper()
	previous, _ := filepath.Glob("*.txt") // the pattern is valid
	for _, old := range previous {
		if err := os.Remove(old); err != nil {
			t.Fatal(err)
		}
	}

	if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
}

// unannounced returns the names that the changelog lacks, each with one of the released lines that today lacks.
func unannounced(released, today []string, changelog string) map[string]string {
	hasLine, hasName := map[string]bool{}, map[string]bool{}
	for _, line := range expand(today) {
		hasLine[line] = true
		for _, name := range namesOf(line) {
			hasName[name] = true
		}
	}

	announced, missing := breakingChanges(changelog), map[string]string{}
	for _, line := range expand(released) {
		if hasLine[line] {
			continue
		}
		if name := removedName(line, hasName); !announced[name] && missing[name] == "" {
			missing[name] = line
		}
	}

	return missing
}

// removedName returns the one name under which the changelog must list a missing line: that of the largest thing that
// is gone with it, such as the command of a flag, or its own if it has only changed.
func removedName(line string, exists map[string]bool) string {
	names := namesOf(line)
	for _, name := range names {
		if !exists[name] {
			return name
		}
	}

	return names[len(names)-1]
}

// offered returns the list of this build, sorted.
func offered(t *testing.T) []string {
	t.Helper()
	all := slices.Concat(commands(t), api(t, "internal/apiserver/httpapi"), exits(t, "test/transcripts/testdata"),
		labelled(), keys(t, "internal/daemon"), metrics(t, "internal/apiserver/metrics"), stackFields(t, "internal/client/stack/compose/reader"),
		variables(t, "internal/client", "internal/api/rawapi", "internal/apiserver", "internal/daemon", "internal/machine"))
	slices.Sort(all)
	return slices.Compact(all)
}

// parameter matches a path parameter, whose name is not part of the API.
var parameter = regexp.MustCompile(`\{[a-z]+(\.\.\.)?\}`)

// expand replaces the type names of requests and responses by their fields, because type names are
// not part of the API. It drops the values of labels, which are only examples.
func expand(lines []string) (all []string) {
	types := map[string][][2]string{} // fields and their types, by struct type
	for _, line := range lines {
		if of, ok := strings.CutPrefix(line, "type "); ok {
			w := strings.Fields(of)
			types[w[0]] = append(types[w[0]], [2]string{w[1], w[2]})
		}
	}
	var add func(at, typ string, within []string)
	add = func(at, typ string, within []string) {
		for strings.HasPrefix(typ, "[]") || strings.HasPrefix(typ, "{}") {
			at, typ = at+typ[:2], typ[2:]
		}
		fields := types[typ]
		if len(fields) == 0 || slices.Contains(within, typ) {
			all = append(all, at+" "+typ)
			return
		}
		for _, f := range fields {
			add(at+"."+f[0], f[1], append(within, typ))
		}
	}
	for _, line := range lines {
		kind, _, _ := strings.Cut(line, " ")
		if kind != "exit" {
			line = parameter.ReplaceAllString(line, "{*}")
		}
		switch kind {
		case "type":
		case "label":
			withoutValue, _, _ := strings.Cut(line, "=")
			all = append(all, withoutValue)
		case "request", "answer":
			at := strings.LastIndexByte(line, ' ')
			add(line[:at]+" ", line[at+1:], nil)
		default:
			all = append(all, line)
		}
	}
	return all
}
