// Package surface lists the public interface of the last release: commands, flags, exit codes, API routes and fields,
// labels, settings, metrics and fields of stack files. All of it must work in the current build, except what the newest
// section "Breaking changes" of CHANGELOG.md names. The tests here, and those of the packages that handle labels and
// settings, check that. Only tests import it.
//
// On the commit of a release, run
//
//	go test ./test/surface -record NAME
//
// which replaces the list by NAME.txt. A list is never edited.
package surface

import (
	"embed"
	"io/fs"
	"strings"
	"testing"
)

//go:embed *.txt
var lists embed.FS

// lastRelease returns the lines of the list.
func lastRelease(t testing.TB) []string {
	t.Helper()
	files, err := fs.Glob(lists, "*.txt")
	if err != nil || len(files) != 1 {
		t.Fatalf("test/surface must have one list, that of the last release; it has %v: %v", files, err)
	}

	text, err := lists.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}

	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

// Promised returns the last release's lines of the kind "label" or "key", without the kind. It omits those that the
// changelog names as breaking changes.
func Promised(t testing.TB, kind string) (lines []string) {
	t.Helper()
	announced := breakingChanges(readChangelog(t))
	for _, line := range lastRelease(t) {
		if rest, ok := strings.CutPrefix(line, kind+" "); ok && !announced[namesOf(line)[0]] {
			lines = append(lines, rest)
		}
	}

	if len(lines) == 0 {
		t.Fatalf("the last release has no line of the kind %q", kind)
	}
	return lines
}
