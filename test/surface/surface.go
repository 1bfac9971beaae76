// Package surface lists the public interface of each released build: commands, flags, exit codes,
// API routes and fields, labels, settings, metrics and fields of stack files. Whatever worked in a
// release must work in every later one. The tests here, and those of the packages that handle
// labels and settings, check the current build against the lists. Only tests import it.
//
// To record the list of a release, run
//
//	go test ./test/surface -record NAME
//
// which writes NAME.txt, to be committed with it. Lists are not changed afterwards.
package surface

import (
	"embed"
	"io/fs"
	"path"
	"strings"
)

//go:embed *.txt
var lists embed.FS

// Releases returns the lines of each list, by release name.
func Releases() (map[string][]string, error) {
	files, err := fs.Glob(lists, "*.txt")
	all := map[string][]string{}
	for _, file := range files {
		text, err := lists.ReadFile(file)
		if err != nil {
			return nil, err
		}
		all[strings.TrimSuffix(path.Base(file), ".txt")] = strings.Split(strings.TrimSpace(string(text)), "\n")
	}
	return all, err
}

// Released returns the lines of one kind, without the kind, and the releases that have each.
func Released(kind string) (map[string][]string, error) {
	all, err := Releases()
	has := map[string][]string{}
	for release, lines := range all {
		for _, line := range lines {
			if of, ok := strings.CutPrefix(line, kind+" "); ok {
				has[of] = append(has[of], release)
			}
		}
	}
	return has, err
}
