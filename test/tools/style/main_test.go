package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// dense breaks each rule once, in the lines of denseFindings.
var dense = `
func dense(first, second, third, fourth bool) bool {
	first, second, third = second, third, fourth
	if first && second || third && fourth {
		return first
	} else if second {
		return third
	}
	return fourth //` + strings.Repeat("x", 101) + `
}
`

var denseFindings = []string{"3 assignments", "4 conditions", "6 else-if", "9 line-length-limit"}

// plain is as close to each limit as a function can be.
var plain = `
func plain(a, b, c, d bool) bool {
	a, b = b, a
	a, b, c = results("a && b && c && d")
	if a && b || c {
		d = a
	} else if b {
		return c
	} else if c {
		return d
	}
	return a && b &&
		c && d //` + strings.Repeat("é", 103) + `
}
`

const commits = "test/hosts/fixtures/releases/testdata/commits"

// repository has scripts/lint.sh, and a release whose old.go has dense and plain.
type repository struct{ *testing.T }

func newRepository(t *testing.T) repository {
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}

	t.Chdir(t.TempDir())
	t.Setenv("ROOT", root)
	t.Setenv("SKEP_STRICT", "")
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)

	r := repository{t}
	r.write("old.go", dense+plain)
	r.run(`git init -q && git config user.name test && git config user.email test@example.com
		mkdir -p scripts other $(dirname ` + commits + `)
		cp "$ROOT/scripts/lint.sh" scripts && ln -s "$ROOT/test/tools" test/tools
		git add . && git commit -qm release && git rev-parse HEAD >` + commits)

	return r
}

func (r repository) write(file, functions string) {
	if err := os.WriteFile(file, []byte("package p"+functions), 0o600); err != nil {
		r.Fatal(err)
	}
}

func (r repository) run(script string) {
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		r.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func lintStyle() (string, error) {
	out, err := exec.Command("scripts/lint.sh", "style").CombinedOutput()
	return string(out), err
}

// wantFindings checks the exit code, and the lines and rules that are reported for a file.
func (r repository) wantFindings(file string, want ...string) {
	r.Helper()
	out, err := lintStyle()

	var got []string
	for _, m := range regexp.MustCompile(`(?m)^`+file+`:(\d+).*?\[(\S+)\]`).FindAllStringSubmatch(out, -1) {
		got = append(got, m[1]+" "+m[2])
	}
	if !slices.Equal(got, want) || (err != nil) != (len(want) > 0) {
		r.Errorf("got %q and the error %v, want %q:\n%s", got, err, want, out)
	}
}

func TestNewCodeIsCheckedBeforeAndAfterItsCommit(t *testing.T) {
	r := newRepository(t)
	r.write("other/new_test.go", dense+plain)

	for _, step := range []string{"true", "git add .", "git commit -qm new"} {
		r.run(step)
		r.wantFindings("other/new_test.go", denseFindings...)
	}
}

func TestOnlyTheChangedLinesOfAnOldFileAreChecked(t *testing.T) {
	r := newRepository(t)
	r.wantFindings("old.go")

	r.write("old.go", "\n// A comment."+strings.Replace(dense, "|| third", "|| !third", 1)+plain)
	r.wantFindings("old.go", "5 conditions")
}

func TestMovedCodeIsNotNew(t *testing.T) {
	r := newRepository(t)
	r.run("mv old.go other/renamed.go")
	r.wantFindings("other/renamed.go")

	r.write("old.go", plain)
	r.write("other/renamed.go", dense+"\nvar x, y, z = 1, 2, 3\n")
	r.wantFindings("other/renamed.go", "12 assignments")
}

func TestAMissingHistoryIsReported(t *testing.T) {
	r := newRepository(t)
	r.run("echo " + strings.Repeat("1", 40) + " >" + commits)

	for _, strict := range []string{"", "1"} {
		t.Setenv("SKEP_STRICT", strict)
		out, err := lintStyle()
		if !strings.Contains(out, "NOT checked") || (err != nil) != (strict != "") {
			t.Errorf("SKEP_STRICT=%s: %v\n%s", strict, err, out)
		}
	}
}
