package architecture

import (
	"go/ast"
	"testing"

	"github.com/skep-dev/skep/internal/limit/workfactor"
)

func TestProgramsKeepTheFullWorkFactors(t *testing.T) {
	want := workfactor.Factors{Password: 12, SecretSum: 16384, TargetSecret: 600_000, SwarmBackup: 18}
	if got := workfactor.Get(); got != want {
		t.Errorf("the work factors are %+v, want %+v", got, want)
	}

	t.Chdir(root)
	set, all := source(t)
	for _, files := range all {
		for _, f := range files {
			for n := range ast.Preorder(f) {
				if s, ok := n.(*ast.SelectorExpr); ok && s.Sel.Name == "LowerForTests" {
					t.Errorf("%s: only tests may make hashes cheap", set.Position(n.Pos()))
				}
			}
		}
	}
}
