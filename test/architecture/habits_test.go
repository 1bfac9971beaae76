package architecture

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// source returns the files that are not tests, by package. All tests share them.
func source(t *testing.T) (*token.FileSet, map[string][]*ast.File) {
	t.Helper()
	all, err := parsed()
	if err != nil {
		t.Fatal(err)
	}
	return positions, all
}

var positions, parsed = token.NewFileSet(), sync.OnceValues(parseSource)

func parseSource() (map[string][]*ast.File, error) {
	all := map[string][]*ast.File{}
	for _, dir := range []string{"internal", "cmd", "bench"} {
		err := filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() || !strings.HasSuffix(p, ".go") || strings.HasSuffix(p, "_test.go") {
				return err
			}
			f, err := parser.ParseFile(positions, p, nil, parser.ParseComments)
			if err != nil {
				return err
			}
			pkg := path.Dir(filepath.ToSlash(p))
			all[pkg] = append(all[pkg], f)
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// TestFilesAndFunctionsAreShort allows files of 600 lines and functions of 80. Blank lines do not count, so that
// paragraphs cost nothing.
func TestFilesAndFunctionsAreShort(t *testing.T) {
	t.Chdir(root)
	set, all := source(t)
	for _, files := range all {
		for _, f := range files {
			at := set.Position(f.End())
			text, err := os.ReadFile(at.Filename)
			if err != nil {
				t.Fatal(err)
			}
			if n := linesWithText(text); n > 600 {
				t.Errorf("%s has %d lines: split it", at.Filename, n)
			}

			for _, d := range f.Decls {
				fn, ok := d.(*ast.FuncDecl)
				if !ok || path.Base(path.Dir(filepath.ToSlash(at.Filename))) == "agenttest" { // a suite of tests
					continue
				}
				if n := linesWithText(text[set.Position(fn.Pos()).Offset:set.Position(fn.End()).Offset]); n > 80 {
					t.Errorf("%s: %s has %d lines: split it", at.Filename, fn.Name.Name, n)
				}
			}
		}
	}
}

func linesWithText(source []byte) (n int) {
	for line := range bytes.Lines(source) {
		if len(bytes.TrimSpace(line)) > 0 {
			n++
		}
	}

	return n
}

// sleepers are the files outside of tests that may sleep: they wait for the
// kernel, which does not report when it is done.
var sleepers = []string{"internal/machine/boot.go", "internal/node/network/link/bridge.go", "bench/inside/main.go"}

// walkers are the files of engine and volume that may walk a directory by path: they look at
// cgroups and at devices of the host.
var walkers = []string{"internal/node/engine/cgroup/cgroup.go", "internal/node/engine/spec/devices.go"}

// TestContainersFilesAreReadInViews allows calls that walk or copy a directory by path only in
// rootfs, whose views no symbolic link leads out of.
func TestContainersFilesAreReadInViews(t *testing.T) {
	t.Chdir(root)
	set, all := source(t)
	for pkg, files := range all {
		if r := nameOf(pkg); r != "node/engine" && r != "node/volume" || pkg == "internal/node/engine/rootfs" {
			continue
		}
		for _, f := range files {
			name := filepath.ToSlash(set.Position(f.Pos()).Filename)
			ast.Inspect(f, func(n ast.Node) bool {
				s, ok := n.(*ast.SelectorExpr)
				if ok && slices.Contains([]string{"Walk", "WalkDir", "CopyFS"}, s.Sel.Name) && !slices.Contains(walkers, name) {
					if x, ok := s.X.(*ast.Ident); ok && slices.Contains([]string{"filepath", "fs", "os"}, x.Name) {
						t.Errorf("%s: a running container may change the directory: do it in a rootfs.View", set.Position(n.Pos()))
					}
				}
				return true
			})
		}
	}
}

// TestHabits refuses code that runs before main, waits that cannot be cancelled, exits outside
// of programs, and notes about work that is left.
func TestHabits(t *testing.T) {
	t.Chdir(root)
	set, all := source(t)
	for pkg, files := range all {
		for _, f := range files {
			name := filepath.ToSlash(set.Position(f.Pos()).Filename)
			for _, c := range f.Comments {
				if regexp.MustCompile(`\b(TODO|FIXME|XXX)\b`).MatchString(c.Text()) {
					t.Errorf("%s: do it now, or return an error that names what is missing", set.Position(c.Pos()))
				}
			}
			ast.Inspect(f, func(n ast.Node) bool {
				switch n := n.(type) {
				case *ast.FuncDecl:
					if n.Name.Name == "init" && n.Recv == nil {
						t.Errorf("%s: no init: call it where it is needed", set.Position(n.Pos()))
					}
				case *ast.SelectorExpr:
					x, ok := n.X.(*ast.Ident)
					if !ok {
						break
					}
					switch x.Name + "." + n.Sel.Name {
					case "time.Sleep":
						if !slices.Contains(sleepers, name) && nameOf(pkg) != "sim" {
							t.Errorf("%s: wait for a condition, or for a timer and a context", set.Position(n.Pos()))
						}
					case "command.WithAPIClient", "command.WithAPIClientOptions":
						if nameOf(pkg) != "client/cli/dockerlib" {
							t.Errorf("%s: only dockerlib changes the client of docker/cli", set.Position(n.Pos()))
						}
					case "os.Exit":
						if f.Name.Name != "main" && !strings.HasPrefix(nameOf(pkg), "client/cli") {
							t.Errorf("%s: return an error: only programs exit", set.Position(n.Pos()))
						}
					}
				}
				return true
			})
		}
	}
}

// TestTestsDoNotSleep allows time.Sleep in tests only in loops that poll for a condition, and in
// packages that use the fake clock of testing/synctest.
func TestTestsDoNotSleep(t *testing.T) {
	t.Chdir(root)
	set, tests, faked := token.NewFileSet(), map[string][]*ast.File{}, map[string]bool{}
	err := filepath.WalkDir(".", func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(p, "_test.go") {
			return err
		}
		f, err := parser.ParseFile(set, p, nil, 0)
		if err != nil {
			return err
		}
		tests[path.Dir(p)] = append(tests[path.Dir(p)], f)
		for _, i := range f.Imports {
			faked[path.Dir(p)] = faked[path.Dir(p)] || i.Path.Value == `"testing/synctest"`
		}
		return nil
	})
	if err != nil || len(tests) < 10 {
		t.Fatalf("tests of %d packages, %v", len(tests), err)
	}
	for pkg, files := range tests {
		if faked[pkg] || strings.HasPrefix(pkg, "test/hosts/") { // a fault on real hosts lasts a while
			continue
		}
		for _, f := range files {
			var looks []*ast.BlockStmt // the bodies of loops
			ast.Inspect(f, func(n ast.Node) bool {
				switch n := n.(type) {
				case *ast.ForStmt:
					looks = append(looks, n.Body)
					if n.Post != nil {
						looks = append(looks, &ast.BlockStmt{Lbrace: n.Post.Pos(), Rbrace: n.Post.End()})
					}
				case *ast.SelectorExpr:
					x, ok := n.X.(*ast.Ident)
					if ok && x.Name == "time" && n.Sel.Name == "Sleep" && !slices.ContainsFunc(looks, func(b *ast.BlockStmt) bool {
						return b.Lbrace <= n.Pos() && n.Pos() <= b.Rbrace
					}) {
						t.Errorf("%s: poll for a condition, or use testing/synctest", set.Position(n.Pos()))
					}
				}
				return true
			})
		}
	}
}

// TestTheVersionIsThreeNumbers: programs such as cAdvisor expect the version of an engine to be
// three numbers, the first of them at least 1.
func TestTheVersionIsThreeNumbers(t *testing.T) {
	t.Chdir(root)
	text, err := os.ReadFile("VERSION")
	if err != nil {
		t.Fatal(err)
	}
	if !regexp.MustCompile(`^[1-9]\d*\.\d+\.\d+\n$`).Match(text) {
		t.Errorf("VERSION is %q", text)
	}
}

// TestMessagesSayCA refuses the word "authority" in strings. The name of the local CA keeps it, since clients have its root.
func TestMessagesSayCA(t *testing.T) {
	t.Chdir(root)
	set, all := source(t)
	word := regexp.MustCompile(`(?i) authorit(y|ies)\b`)
	for _, files := range all {
		for _, f := range files {
			ast.Inspect(f, func(n ast.Node) bool {
				if s, ok := n.(*ast.BasicLit); ok && word.MatchString(s.Value) && s.Value != `"skep local authority "` {
					t.Errorf("%s: write CA, which is what people search for", set.Position(n.Pos()))
				}
				return true
			})
		}
	}
}
