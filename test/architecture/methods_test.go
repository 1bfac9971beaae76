package architecture

import (
	"go/ast"
	"path"
	"strings"
	"testing"
)

// maxMethods is how many methods a type may have. One with more has several jobs.
const maxMethods = 60

// tooLarge lists the types that have more until they are split, with the number that they must not exceed.
var tooLarge = map[string]int{"internal/node/image.Store": 70}

// TestMethodsOfATypeAreFew also counts the methods of embedded types, as far as this module declares them.
func TestMethodsOfATypeAreFew(t *testing.T) {
	t.Chdir(root)
	_, all := source(t)
	d := declarations{methods: map[string][]string{}, embeds: map[string][]string{}}
	for pkg, files := range all {
		for _, f := range files {
			d.add(pkg, f)
		}
	}
	for name := range d.methods {
		if n, limit := d.count(name), max(maxMethods, tooLarge[name]); n > limit {
			t.Errorf("%s has %d methods with the embedded ones, %d are allowed: move some to a type of their own", name, n, limit)
		}
	}
	for name := range tooLarge {
		if d.count(name) <= maxMethods {
			t.Errorf("%s is small enough: take it off the list tooLarge", name)
		}
	}
}

// declarations has the methods and the embedded types of each type, by "PACKAGE.TYPE".
type declarations struct{ methods, embeds map[string][]string }

func (d declarations) add(pkg string, f *ast.File) {
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			if n.Recv != nil {
				name := typeName(pkg, f, n.Recv.List[0].Type)
				d.methods[name] = append(d.methods[name], n.Name.Name)
			}
		case *ast.TypeSpec:
			name, fields := pkg+"."+n.Name.Name, &ast.FieldList{}
			own := d.methods[name]
			switch typ := n.Type.(type) {
			case *ast.StructType:
				fields = typ.Fields
			case *ast.InterfaceType:
				fields = typ.Methods
				for _, method := range fields.List {
					for _, id := range method.Names {
						own = append(own, id.Name)
					}
				}
			}
			d.methods[name] = own
			for _, field := range fields.List {
				if field.Names == nil {
					d.embeds[name] = append(d.embeds[name], typeName(pkg, f, field.Type))
				}
			}
		}
		return true
	})
}

// count returns the number of a type's methods, with those of the types that it embeds.
func (d declarations) count(name string) int {
	methods, seen := map[string]bool{}, map[string]bool{}
	for queue := []string{name}; len(queue) > 0; queue = queue[1:] {
		if next := queue[0]; !seen[next] {
			seen[next] = true
			queue = append(queue, d.embeds[next]...)
			for _, m := range d.methods[next] {
				methods[m] = true
			}
		}
	}
	return len(methods)
}

// typeName returns "PACKAGE.TYPE" for a type that a file of the package pkg names, without type parameters.
func typeName(pkg string, f *ast.File, e ast.Expr) string {
	switch e := e.(type) {
	case *ast.StarExpr:
		return typeName(pkg, f, e.X)
	case *ast.IndexExpr:
		return typeName(pkg, f, e.X)
	case *ast.IndexListExpr:
		return typeName(pkg, f, e.X)
	case *ast.Ident:
		return pkg + "." + e.Name
	case *ast.SelectorExpr:
		for _, i := range f.Imports {
			imported := strings.Trim(i.Path.Value, `"`)
			local := path.Base(imported)
			if i.Name != nil {
				local = i.Name.Name
			}
			if local == e.X.(*ast.Ident).Name {
				return strings.TrimPrefix(imported, module) + "." + e.Sel.Name
			}
		}
	}
	return ""
}
