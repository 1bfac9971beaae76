package surface

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	composereader "github.com/skep-dev/skep/internal/client/stack/compose/reader"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// This file extracts the parts of the interface that the source declares in tables.

// set holds the positions of all parsed files.
var set = token.NewFileSet()

func root(dir string) string { return filepath.Join("..", "..", filepath.FromSlash(dir)) }

// parse returns the files of a package that are not tests.
func parse(t *testing.T, dir string) (files []*ast.File) {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(root(dir), "*.go"))
	if err != nil || len(names) == 0 {
		t.Fatalf("%s has no source: %v", dir, err)
	}
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(set, name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
	}
	return files
}

// text returns the value of a string literal.
func text(e ast.Expr) (string, bool) {
	lit, ok := e.(*ast.BasicLit)
	if !ok || lit.Kind != token.STRING {
		return "", false
	}
	s, err := strconv.Unquote(lit.Value)
	return s, err == nil
}

// exits returns the exit codes that transcripts show. A command may have several.
func exits(t *testing.T, dir string) (lines []string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(root(dir), "*.txt"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no transcripts: %v", err)
	}
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`(?m)^[a-z0-9]+ \$ (.+)\n(?:.*\n)*?\[exit (\d+)\]`).FindAllStringSubmatch(string(b), -1) {
			lines = append(lines, "exit "+m[2]+" "+m[1])
		}
	}
	return lines
}

// nouns names the kinds of object that a label can be set on.
var nouns = map[labels.Noun]string{
	labels.Service: "service", labels.Task: "task", labels.Container: "container", labels.Image: "image", labels.Secret: "secret",
	labels.Config: "config", labels.Network: "network", labels.Volume: "volume", labels.Node: "node", labels.Engine: "engine", labels.Swarm: "swarm",
}

// labelled returns skep's labels, each with a value.
func labelled() (lines []string) {
	for _, l := range labels.All() {
		for _, on := range l.On {
			lines = append(lines, "label "+nouns[on]+" "+l.Name+"="+l.Example)
		}
	}
	return lines
}

// TestLabelsOfTheLastRelease checks that the value of each label is still valid. The tests of package control check that
// services and secrets accept it.
func TestLabelsOfTheLastRelease(t *testing.T) {
	for _, line := range Promised(t, "label") {
		noun, label, _ := strings.Cut(line, " ")
		name, value, _ := strings.Cut(label, "=")
		for on, word := range nouns {
			if word != noun {
				continue
			}
			if err := labels.Check(on, map[string]string{name: value}, nil); err != nil {
				t.Errorf("the last release accepted %s on a %s: %v", label, noun, err)
			}
		}
	}
}

// keys returns the keys of daemon.json that the daemon accepts.
func keys(t *testing.T, dir string) (lines []string) {
	t.Helper()
	each(t, dir, "settings", func(fields map[string]ast.Expr) {
		if support, ok := fields["support"].(*ast.Ident); ok && support.Name == "refused" {
			return
		}
		for _, field := range []string{"flag", "key", "old"} {
			name, ok := text(fields[field])
			if ok && (field != "flag" || fields["key"] == nil) && !slices.Contains([]string{"config-file", "validate", "version"}, name) {
				lines = append(lines, "key "+name)
			}
		}
	})
	return lines
}

// each calls do for every element of the list that a variable is set to.
func each(t *testing.T, dir, variable string, do func(fields map[string]ast.Expr)) {
	t.Helper()
	n := 0
	for _, f := range parse(t, dir) {
		ast.Inspect(f, func(node ast.Node) bool {
			v, ok := node.(*ast.ValueSpec)
			if !ok || v.Names[0].Name != variable || len(v.Values) != 1 {
				return true
			}
			list, ok := v.Values[0].(*ast.CompositeLit)
			if !ok {
				return true
			}
			for _, e := range list.Elts {
				fields := map[string]ast.Expr{}
				if one, ok := e.(*ast.CompositeLit); ok {
					for _, e := range one.Elts {
						if kv, ok := e.(*ast.KeyValueExpr); ok {
							fields[kv.Key.(*ast.Ident).Name] = kv.Value
						}
					}
				}
				do(fields)
				n++
			}
			return false
		})
	}
	if n == 0 {
		t.Errorf("%s has no list %s any more: find out where it is now", dir, variable)
	}
}

// metrics returns the names of metrics, each with its kind and labels.
func metrics(t *testing.T, dir string) (lines []string) {
	t.Helper()
	for _, f := range parse(t, dir) {
		ast.Inspect(f, func(n ast.Node) bool {
			lit, ok := n.(*ast.CompositeLit)
			if typ, is := litType(lit, ok); !is || typ != "metric" || len(lit.Elts) < 3 {
				return true
			}
			name, ok := text(lit.Elts[0])
			kind, isName := lit.Elts[1].(*ast.Ident)
			if !ok || !isName {
				return true
			}
			line := "metric " + name + " " + kind.Name
			if labels, ok := lit.Elts[2].(*ast.CompositeLit); ok {
				for _, l := range labels.Elts {
					label, _ := text(l)
					line += " " + label
				}
			}
			lines = append(lines, line)
			return false
		})
	}
	if len(lines) == 0 {
		t.Errorf("%s has no list of metrics any more: find out where it is now", dir)
	}
	return lines
}

func litType(lit *ast.CompositeLit, ok bool) (string, bool) {
	if !ok {
		return "", false
	}
	id, ok := lit.Type.(*ast.Ident)
	if !ok {
		return "", false
	}
	return id.Name, true
}

// stackFields returns the fields of Compose files that a stack honours.
func stackFields(t *testing.T, dir string) (lines []string) {
	t.Helper()
	for _, row := range composereader.FieldTable() {
		if row.Treatment != composereader.Ignored && row.Treatment != composereader.Refused {
			for _, field := range row.Paths() {
				lines = append(lines, "stack "+string(field))
			}
		}
	}
	for _, f := range parse(t, dir) { // the fields below x-skep
		ast.Inspect(f, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok || len(call.Args) != 1 {
				return true
			}
			if fn, ok := call.Fun.(*ast.Ident); !ok || fn.Name != "patterns" {
				return true
			}
			list, _ := text(call.Args[0])
			for _, field := range strings.Fields(list) {
				lines = append(lines, "stack "+field)
			}
			return false
		})
	}
	if len(lines) == 0 {
		t.Errorf("%s has no list of fields any more: find out where it is now", dir)
	}
	return lines
}

// variables returns the names of the environment variables that the programs read. Those for the
// daemon's settings are derived from its flags.
func variables(t *testing.T, dirs ...string) (lines []string) {
	t.Helper()
	for _, dir := range dirs {
		err := filepath.WalkDir(root(dir), func(path string, d os.DirEntry, err error) error {
			if err != nil || !d.IsDir() {
				return err
			}
			if files, _ := filepath.Glob(filepath.Join(path, "*.go")); len(files) == 0 {
				return nil
			}
			at, err := filepath.Rel(root(""), path)
			if err != nil {
				return err
			}
			for _, f := range parse(t, filepath.ToSlash(at)) {
				ast.Inspect(f, func(n ast.Node) bool {
					call, ok := n.(*ast.CallExpr)
					if !ok || len(call.Args) != 1 {
						return true
					}
					fn, ok := call.Fun.(*ast.SelectorExpr)
					if name, is := text(call.Args[0]); ok && is && (fn.Sel.Name == "Getenv" || fn.Sel.Name == "LookupEnv") {
						lines = append(lines, "variable "+name)
					}
					return true
				})
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return lines
}
