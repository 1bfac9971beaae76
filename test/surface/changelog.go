package surface

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// readChangelog returns CHANGELOG.md from the nearest folder above the test that has a go.mod.
func readChangelog(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}

	for dir != filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			break
		}
		dir = filepath.Dir(dir)
	}

	text, err := os.ReadFile(filepath.Join(dir, "CHANGELOG.md"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// leadingNames matches the code spans with which a list item begins.
var leadingNames = regexp.MustCompile("(?m)^ *- `([^`\n]+(?:`, `[^`\n]+)*)`")

// breakingChanges returns the names with which the list items begin in the section "Breaking changes" of the newest
// version. A flag alone belongs to the command before it. Names later in an item do not count, since the upgrade step
// names what must stay.
func breakingChanges(changelog string) map[string]bool {
	_, newest, _ := strings.Cut(changelog, "\n## ")
	newest, _, _ = strings.Cut(newest, "\n## ")
	_, section, _ := strings.Cut(newest, "\n### Breaking changes\n")
	section, _, _ = strings.Cut(section, "\n### ")

	names := map[string]bool{}
	for _, item := range leadingNames.FindAllStringSubmatch(section, -1) {
		command := ""
		for name := range strings.SplitSeq(item[1], "`, `") {
			if strings.HasPrefix(name, "--") {
				name = command + " " + name
			}

			command, _, _ = strings.Cut(name, " --")
			names[name] = true
		}
	}

	return names
}

// namesOf returns the names of a line of the list: first those of what it is a part of, such as the command of a flag,
// and last its own. Requests and answers must be expanded.
func namesOf(line string) []string {
	kind, rest, _ := strings.Cut(line, " ")
	words := strings.Fields(rest)

	switch kind {
	case "command":
		return commandNames(rest)
	case "flag":
		command, flag, _ := strings.Cut(" "+rest, " --")
		flag, _, _ = strings.Cut(flag, " ")
		names := commandNames(command)
		return append(names, names[len(names)-1]+" --"+flag)
	case "route":
		return []string{rest}
	case "query":
		route := words[0] + " " + words[1]
		return []string{route, route + "?" + words[2]}
	case "request", "answer":
		return fieldNames(kind, words[0]+" "+words[1], words[2:len(words)-1])
	case "label":
		name, _, _ := strings.Cut(words[1], "=")
		return []string{name}
	case "exit":
		return []string{strings.ReplaceAll(line, "`", "'")}
	}

	return words[:1] // of a key, metric, variable or field of stack files
}

// commandNames returns the names of a command's groups, and its own.
func commandNames(command string) []string {
	names := []string{"skep"}
	for word := range strings.FieldsSeq(command) {
		names = append(names, names[len(names)-1]+" "+word)
	}

	return names
}

// fieldNames returns the names of a route, of its request or answer, and of each field on a path such as ".Spec.Name".
// The path is empty for a body without fields.
func fieldNames(kind, route string, path []string) []string {
	body := route + " " + kind
	names := []string{route, body}

	prefix := body + " "
	for field := range strings.SplitSeq(strings.Join(path, ""), ".") {
		if field = strings.Trim(field, "[]{}"); field != "" {
			names = append(names, prefix+field)
			prefix += field + "."
		}
	}

	return names
}
