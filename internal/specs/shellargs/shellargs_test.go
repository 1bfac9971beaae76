package shellargs

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// entrypoints has rows of an entrypoint, a command and what stays of the entrypoint. A comma separates words.
var entrypoints = [][3]string{
	{"sh,-c,rails server", "rails,console", ""},
	{"/bin/sh,-c,puma -p ${PORT:-80}", "sh", ""},
	{"/bin/bash,--login,-eo,pipefail,-c,serve", "ls", ""},
	{"/bin/busybox,sh,-ec,--,serve", "ls", ""},
	{"tini,--,sh,-c,serve", "ls", "tini,--"},
	{"sh,-c,serve | awk '{print $1}'", "ls", ""},
	{"sh,-c", "migrate,--all", ""},
	{"sh,-c", "migrate && seed", "sh,-c"},
	{"sh,-c,serve", "", "sh,-c,serve"},
	{`sh,-c,prepare && exec "$@",--`, "ls", `sh,-c,prepare && exec "$@",--`},
	{`sh,-c,psql -c "select '$1'",sh`, "1", `sh,-c,psql -c "select '$1'",sh`},
	{"sh,/entrypoint.sh,-c,conf", "ls", "sh,/entrypoint.sh,-c,conf"},
	{"gunicorn,-c,conf.py", "app", "gunicorn,-c,conf.py"},
	{"sh", "-c,ls", "sh"},
}

func words(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' })
}

func TestOnlyAShellThatIgnoresTheCommandIsLeftOut(t *testing.T) {
	for _, row := range entrypoints {
		if got := EntrypointFor(words(row[0]), words(row[1])); !slices.Equal(got, words(row[2])) {
			t.Errorf("%s with %s: got %q, want %s", row[0], row[1], got, row[2])
		}
	}
}

func FuzzEntrypointFor(f *testing.F) {
	for _, row := range entrypoints {
		f.Add(row[0], row[1])
	}

	f.Fuzz(func(t *testing.T, entrypoint, command string) {
		all := words(entrypoint)
		if got := EntrypointFor(all, words(command)); !slices.Equal(got, all[:len(got)]) {
			t.Errorf("%q is not the beginning of %q", got, all)
		}
	})
}

func TestAPipeFailsWithAnyOfItsPrograms(t *testing.T) {
	for script, want := range map[string]string{
		"false | cat":                 " exit status 1",
		`echo "$0 $1" | cat`:          "first a  b <nil>",
		"false || echo alone":         "alone <nil>",
		"(echo half; exit 3) | cat -": "half exit status 3",
	} {
		for _, shell := range []string{"sh", "bash"} {
			command := WithPipefail([]string{shell, "-c", script, "first", "a  b"})
			out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).Output()
			if got := fmt.Sprint(strings.TrimSpace(string(out)), " ", err); got != want {
				t.Errorf("%s -c %q: got %q, want %q", shell, script, got, want)
			}
		}
	}
}
