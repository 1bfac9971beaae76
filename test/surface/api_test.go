package surface

import (
	"bufio"
	"bytes"
	"fmt"
	"go/ast"
	"go/importer"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// reader extracts the API from its package's source: the route table, and each handler's request
// and response.
type reader struct {
	info   *types.Info
	bodies map[*types.Func]*ast.BlockStmt
	lines  map[string]bool
	known  map[string]bool // types that are already listed
}

// written lists responses that are encoded without their Go types. Tests of package control compare
// them with the encoding/json output of these types.
var written = map[string]bool{"answer GET /tasks []swarm.Task": true}

// api returns the routes, their query parameters, and the fields of their request and response
// types. Routes that only refuse are left out.
func api(t *testing.T, dir string) []string {
	t.Helper()
	r := &reader{bodies: map[*types.Func]*ast.BlockStmt{}, lines: map[string]bool{}, known: map[string]bool{}}
	files := r.check(t, dir)
	for _, f := range files {
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Body != nil {
				r.bodies[r.info.Defs[fn.Name].(*types.Func)] = fn.Body
			}
		}
	}
	routes := 0
	for _, f := range files {
		ast.Inspect(f, func(n ast.Node) bool {
			row, ok := n.(*ast.CompositeLit)
			if !ok || len(row.Elts) == 0 {
				return true
			}
			if typ, ok := r.info.TypeOf(row).(*types.Named); !ok || typ.Obj().Name() != "route" {
				return true
			}
			pattern, ok := text(row.Elts[0])
			serve := row.Elts[len(row.Elts)-1]
			if !ok || r.refuses(serve) {
				return false
			}
			routes++
			r.lines["route "+pattern] = true
			r.walk(pattern, serve, nil, map[string]bool{})
			return false
		})
	}
	maps.Copy(r.lines, written)
	if routes < 50 {
		t.Errorf("%s has a table of %d routes: find out where they are now", dir, routes)
	}
	return slices.Collect(maps.Keys(r.lines))
}

// check parses and type-checks a package, using the go command's export data for its imports.
func (r *reader) check(t *testing.T, dir string) []*ast.File {
	t.Helper()
	list := exec.Command("go", "list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}", "./"+dir)
	list.Dir, list.Stderr = root(""), os.Stderr
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	compiled := map[string]string{}
	for lines := bufio.NewScanner(bytes.NewReader(out)); lines.Scan(); {
		pkg, file, _ := strings.Cut(lines.Text(), " ")
		compiled[pkg] = file
	}
	files := parse(t, dir)
	r.info = &types.Info{Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}, Types: map[ast.Expr]types.TypeAndValue{}, Instances: map[*ast.Ident]types.Instance{}}
	conf := types.Config{Importer: importer.ForCompiler(set, "gc", func(pkg string) (io.ReadCloser, error) { return os.Open(compiled[pkg]) })}
	if _, err := conf.Check(dir, set, files, r.info); err != nil {
		t.Fatal(err)
	}
	return files
}

// refuses reports whether a handler only refuses an unsupported part of the API.
func (r *reader) refuses(serve ast.Expr) bool {
	call, ok := serve.(*ast.CallExpr)
	if !ok {
		return false
	}
	fn, ok := call.Fun.(*ast.Ident)
	return ok && fn.Name == "absent"
}

// given holds the type arguments of a call of a generic function.
type given map[*types.TypeParam]types.Type

// walk looks through a handler and all functions of its package that it calls.
func (r *reader) walk(route string, code ast.Node, with given, seen map[string]bool) {
	ast.Inspect(code, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			r.call(route, n, with)
		case *ast.IndexExpr:
			if name, ok := text(n.Index); ok && isQuery(r.info.TypeOf(n.X)) {
				r.lines["query "+route+" "+name] = true
			}
		case *ast.Ident:
			fn, ok := r.info.Uses[n].(*types.Func)
			if !ok || r.bodies[fn.Origin()] == nil {
				return true
			}
			inner, key := given{}, fn.FullName()
			args, params := r.info.Instances[n].TypeArgs, fn.Origin().Signature().TypeParams()
			for i := range args.Len() {
				inner[params.At(i)] = with.apply(args.At(i))
				key += " " + inner[params.At(i)].String()
			}
			if !seen[key] {
				seen[key] = true
				r.walk(route, r.bodies[fn.Origin()], inner, seen)
			}
		}
		return true
	})
}

// call records what a call reveals about a route.
func (r *reader) call(route string, call *ast.CallExpr, with given) {
	name := ""
	switch fn := ast.Unparen(call.Fun).(type) {
	case *ast.Ident:
		name = fn.Name
	case *ast.SelectorExpr:
		name = fn.Sel.Name
		if param, ok := text(first(call.Args)); ok && name == "Get" && isQuery(r.info.TypeOf(fn.X)) {
			r.lines["query "+route+" "+param] = true
		}
	}
	for i, arg := range call.Args { // boolParam(q, "all")
		if i+1 < len(call.Args) && isQuery(r.info.TypeOf(arg)) {
			if param, ok := text(call.Args[i+1]); ok {
				r.lines["query "+route+" "+param] = true
			}
		}
	}
	if list := r.info.TypeOf(first(call.Args)); name == "append" && list != nil && list.String() == "[]any" { // responses for several API versions
		for _, one := range call.Args[1:] {
			if typ := r.name(with.apply(r.info.TypeOf(one))); typ != "any" {
				r.lines["answer "+route+" []"+typ] = true
			}
		}
	}
	for of, at := range map[string]struct {
		kind string
		arg  int
	}{"readJSON": {"request", 1}, "decodeJSON": {"request", 1}, "readOptionalJSON": {"request", 1}, "writeJSON": {"answer", 3}, "writeAs": {"answer", 3},
		"patchJSON": {"answer", 0}, "line": {"answer", 0}} {
		if name != of || len(call.Args) <= at.arg {
			continue
		}
		value := call.Args[at.arg]
		if public, wraps := value.(*ast.CompositeLit); wraps && strings.HasSuffix(r.info.TypeOf(public).String(), "access.Public") {
			value = public.Elts[0].(*ast.KeyValueExpr).Value
		}
		if typ := r.name(with.apply(r.info.TypeOf(value))); typ != "any" && typ != "[]any" && typ != "{}any" {
			r.lines[at.kind+" "+route+" "+typ] = true
		}
	}
}

func first(args []ast.Expr) ast.Expr {
	if len(args) == 0 {
		return nil
	}
	return args[0]
}

func isQuery(t types.Type) bool { return t != nil && t.String() == "net/url.Values" }

// apply substitutes the type arguments in t.
func (g given) apply(t types.Type) types.Type {
	switch t := t.(type) {
	case *types.TypeParam:
		if is := g[t]; is != nil {
			return is
		}
	case *types.Pointer:
		return g.apply(t.Elem())
	case *types.Slice:
		return types.NewSlice(g.apply(t.Elem()))
	}
	return t
}

// name returns the name of a type's JSON form, and records its fields if it has any.
func (r *reader) name(t types.Type) string {
	switch t := types.Unalias(t).(type) {
	case *types.Pointer:
		return r.name(t.Elem())
	case *types.Slice:
		if b, ok := t.Elem().(*types.Basic); ok && b.Kind() == types.Byte {
			return "bytes"
		}
		return "[]" + r.name(t.Elem())
	case *types.Array:
		return "[]" + r.name(t.Elem())
	case *types.Map:
		return "{}" + r.name(t.Elem())
	case *types.Basic:
		return t.Name()
	case *types.Struct:
		if t.NumFields() == 0 {
			return "object"
		}
		return r.fields(fmt.Sprintf("struct%d", len(r.known)), t)
	case *types.Named:
		if t.String() == "encoding/json/jsontext.Value" {
			return "RawMessage" // its alias, which the source has
		}
		for _, method := range []string{"MarshalJSON", "MarshalText"} {
			if m, _, _ := types.LookupFieldOrMethod(types.NewPointer(t), true, t.Obj().Pkg(), method); m != nil {
				return t.Obj().Name() // it has a custom encoding
			}
		}
		if s, ok := t.Underlying().(*types.Struct); ok && s.NumFields() > 0 {
			return r.fields(strings.ReplaceAll(types.TypeString(t, (*types.Package).Name), " ", ""), s)
		}
		return r.name(t.Underlying())
	}
	return "any"
}

// fields adds the fields of a struct, with those of structs that are embedded in it.
func (r *reader) fields(name string, s *types.Struct) string {
	if r.known[name] {
		return name
	}
	r.known[name] = true
	var add func(*types.Struct)
	add = func(s *types.Struct) {
		for i := range s.NumFields() {
			f := s.Field(i)
			tag, _, _ := strings.Cut(reflect.StructTag(s.Tag(i)).Get("json"), ",")
			typ := types.Unalias(f.Type())
			if p, ok := typ.(*types.Pointer); ok {
				typ = types.Unalias(p.Elem())
			}
			inner, isStruct := typ.Underlying().(*types.Struct)
			switch {
			case tag == "-":
			case f.Embedded() && tag == "" && isStruct:
				add(inner)
			case f.Exported():
				if tag == "" {
					tag = f.Name()
				}
				r.lines["type "+name+" "+tag+" "+r.name(f.Type())] = true
			}
		}
	}
	add(s)
	return name
}
