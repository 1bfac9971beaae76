// Command style is the linter revive, with three rules that it lacks. scripts/lint.sh runs it with revive.toml.
package main

import (
	"fmt"
	"go/ast"
	"go/token"

	"github.com/mgechev/revive/cli"
	"github.com/mgechev/revive/lint"
	"github.com/mgechev/revive/revivelib"
)

// The limits for one line.
const (
	maxConditions  = 3
	maxAssignments = 2
)

func main() {
	cli.RunRevive(
		revivelib.ExtraRule{Rule: rule{"conditions", conditions}},
		revivelib.ExtraRule{Rule: rule{"assignments", assignments}},
		revivelib.ExtraRule{Rule: rule{"else-if", elseIfAfterReturn}},
	)
}

// rule implements lint.Rule. Its function calls report for each finding in a file.
type rule struct {
	name  string
	check func(file *lint.File, report reporter)
}

type reporter func(at token.Pos, message string)

func (r rule) Name() string { return r.name }

func (r rule) Apply(file *lint.File, _ lint.Arguments) []lint.Failure {
	var failures []lint.Failure
	r.check(file, func(at token.Pos, message string) {
		position := lint.FailurePosition{Start: file.ToPosition(at)}
		failures = append(failures, lint.Failure{Failure: message, Position: position, Confidence: 1})
	})

	return failures
}

// conditions counts the operators && and || in each line, so a predicate can have more parts on several lines.
func conditions(file *lint.File, report reporter) {
	operators := map[int]int{} // by line
	for node := range ast.Preorder(file.AST) {
		expr, ok := node.(*ast.BinaryExpr)
		if !ok || expr.Op != token.LAND && expr.Op != token.LOR {
			continue
		}

		line := file.ToPosition(expr.OpPos).Line
		operators[line]++
		if operators[line] == maxConditions {
			report(expr.OpPos, fmt.Sprintf("more than %d conditions in one line: name some of them", maxConditions))
		}
	}
}

// assignments counts the values of a statement, so it allows a call with many results.
func assignments(file *lint.File, report reporter) {
	for node := range ast.Preorder(file.AST) {
		var values []ast.Expr
		switch node := node.(type) {
		case *ast.AssignStmt:
			values = node.Rhs
		case *ast.ValueSpec:
			values = node.Values
		}

		if len(values) > maxAssignments {
			report(node.Pos(), fmt.Sprintf("%d assignments in one line: give each its own", len(values)))
		}
	}
}

// elseIfAfterReturn finds an else if that can be a new if, because all earlier branches of its chain return.
func elseIfAfterReturn(file *lint.File, report reporter) {
	needed := map[*ast.IfStmt]bool{} // an earlier branch does not return
	for node := range ast.Preorder(file.AST) {
		branch, ok := node.(*ast.IfStmt)
		if !ok {
			continue
		}

		next, ok := branch.Else.(*ast.IfStmt)
		if !ok {
			continue
		}

		needed[next] = needed[branch] || !returns(branch.Body)
		if !needed[next] {
			report(next.Pos(), "else if after a return: begin a new if")
		}
	}
}

func returns(block *ast.BlockStmt) bool {
	if len(block.List) == 0 {
		return false
	}

	_, ok := block.List[len(block.List)-1].(*ast.ReturnStmt)
	return ok
}
