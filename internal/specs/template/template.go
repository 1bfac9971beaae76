// Package template expands users' Go templates with Docker's placeholders and functions. A short template
// could loop forever or allocate gigabytes, so everything is bounded, and a template can access only the
// values that are passed to it. control validates templates, agent expands those of tasks, and engine those
// of log tags.
package template

import (
	"fmt"
	"reflect"
	"strings"
	"text/template"
	"text/template/parse"

	"github.com/skep-dev/skep/internal/errs"
)

// Limits of templates. maxText allows for configs, which are the longest.
const (
	maxText   = 1 << 20
	MaxResult = 4 << 20  // bytes that a template expands to
	maxValue  = 64 << 10 // bytes in the result of a function
	maxArgs   = 64       // arguments of a call
	maxLooped = 256      // parse nodes inside of loops
)

// Driver is the name of this template language in --template-driver.
const Driver = "golang"

// Template is a parsed template that is known to terminate.
type Template struct{ t *template.Template }

// ForTask parses a template of a service, to be expanded with a Task.
func ForTask(text string) (*Template, error) {
	return parseChecked(template.New("expansion").Option("missingkey=error").Funcs(taskFuncs), text)
}

// Sources look up a task's secrets and configs by their target file, and its environment variables by name.
type Sources struct {
	Secret, Config, Env func(name string) (string, error)
}

// ForPayload parses the content of a secret or config as a template, to be expanded with a Task.
func ForPayload(text string, from Sources) (*Template, error) {
	return parseChecked(template.New("expansion").Option("missingkey=error").Funcs(taskFuncs).
		Funcs(template.FuncMap{"secret": from.Secret, "config": from.Config, "env": from.Env}), text)
}

// ForTag parses the template of a log tag. Missing map keys expand to the empty string.
func ForTag(text string) (*Template, error) {
	return parseChecked(template.New("log-tag").Option("missingkey=zero").Funcs(tagFuncs), text)
}

func parseChecked(t *template.Template, text string) (*Template, error) {
	if len(text) > maxText {
		return nil, errs.Invalidf("a template is longer than %d bytes", maxText)
	}
	t, err := t.Funcs(boundedFuncs).Parse(text)
	if err != nil {
		return nil, err
	}
	// Templates lists t itself, unless the text has no body. Any other entry is from {{define}} or {{block}}.
	if len(t.Templates()) > 1 || len(t.Templates()) == 1 && t.Templates()[0] != t {
		return nil, errs.Invalidf("a template may not define others")
	}
	if t.Tree == nil { // empty, or only white space
		return &Template{t}, nil
	}
	c := checker{}
	return &Template{t}, c.list(t.Root, false)
}

// Expand expands the template with data. The types in data should have no methods, because the template could
// call them.
func (t *Template) Expand(data any) (string, error) {
	var out limitedBuilder
	err := t.t.Execute(&out, data)
	return out.String(), err
}

type limitedBuilder struct{ strings.Builder }

func (l *limitedBuilder) Write(p []byte) (int, error) {
	if l.Len()+len(p) > MaxResult {
		return 0, errs.Invalidf("the expansion is longer than %d bytes", MaxResult)
	}
	return l.Builder.Write(p)
}

// checker rejects constructs that could run for too long: nested loops, loops over anything but a field, long
// loop bodies, calls with too many arguments, and calls of other templates.
type checker struct{ looped int } // the number of nodes inside of loops so far

// list checks the nodes of l. Here and in the methods below, inLoop means that they are in the body of a range.
func (c *checker) list(l *parse.ListNode, inLoop bool) error {
	if l == nil {
		return nil
	}
	if inLoop {
		if c.looped += len(l.Nodes); c.looped > maxLooped {
			return errs.Invalidf("a template ranges over more than %d parts of itself", maxLooped)
		}
	}
	for _, n := range l.Nodes {
		if err := c.node(n, inLoop); err != nil {
			return err
		}
	}
	return nil
}

func (c *checker) node(n parse.Node, inLoop bool) error {
	switch n := n.(type) {
	case *parse.ActionNode:
		return c.pipe(n.Pipe)
	case *parse.IfNode:
		return c.branch(&n.BranchNode, inLoop)
	case *parse.WithNode:
		return c.branch(&n.BranchNode, inLoop)
	case *parse.TemplateNode:
		return errs.Invalidf("a template may not call another")
	case *parse.RangeNode:
		if inLoop || len(n.Pipe.Cmds) != 1 || len(n.Pipe.Cmds[0].Args) != 1 || n.Pipe.Cmds[0].Args[0].Type() != parse.NodeField {
			return errs.Invalidf("a template may range over a field only, and not within another range")
		}
		return c.branch(&n.BranchNode, true)
	}
	return nil
}

func (c *checker) branch(b *parse.BranchNode, inLoop bool) error {
	if err := c.pipe(b.Pipe); err != nil {
		return err
	}
	if err := c.list(b.List, inLoop); err != nil {
		return err
	}
	return c.list(b.ElseList, inLoop)
}

func (c *checker) pipe(p *parse.PipeNode) error {
	for _, cmd := range p.Cmds {
		if len(cmd.Args) > maxArgs {
			return errs.Invalidf("a template calls a function with more than %d values", maxArgs)
		}
		for _, arg := range cmd.Args {
			if of, ok := arg.(*parse.ChainNode); ok { // a field of a pipeline's result
				arg = of.Node
			}
			if inner, ok := arg.(*parse.PipeNode); ok {
				if err := c.pipe(inner); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// Check returns an error if the template refers to a field that Task does not have, without expanding it. It
// skips the bodies of with and range, where the dot has another meaning.
func (t *Template) Check() error {
	if t.t.Tree == nil {
		return nil
	}
	return checkFields(t.t.Tree, t.t.Root)
}

func checkFields(t *parse.Tree, nodes ...parse.Node) error {
	for _, n := range nodes {
		var below []parse.Node
		switch n := n.(type) {
		case *parse.ListNode:
			below = n.Nodes
		case *parse.ActionNode:
			below = []parse.Node{n.Pipe}
		case *parse.IfNode:
			if below = []parse.Node{n.Pipe, n.List}; n.ElseList != nil {
				below = append(below, n.ElseList)
			}
		case *parse.WithNode:
			below = []parse.Node{n.Pipe}
		case *parse.RangeNode:
			below = []parse.Node{n.Pipe}
		case *parse.PipeNode:
			for _, cmd := range n.Cmds {
				below = append(below, cmd.Args...)
			}
		case *parse.FieldNode:
			if err := checkField(t, n); err != nil {
				return err
			}
		}
		if err := checkFields(t, below...); err != nil {
			return err
		}
	}
	return nil
}

func checkField(t *parse.Tree, n *parse.FieldNode) error {
	typ := reflect.TypeFor[Task]()
	for _, name := range n.Ident {
		if typ.Kind() == reflect.Map {
			return nil // map keys are chosen by the user
		}
		var f reflect.StructField
		known := typ.Kind() == reflect.Struct
		if known {
			f, known = typ.FieldByName(name)
		}
		if !known {
			at, what := t.ErrorContext(n)
			return fmt.Errorf("template: %s: executing %q at <%s>: can't evaluate field %s in type *template.Context", at, t.Name, what, name)
		}
		typ = f.Type
	}
	return nil
}
