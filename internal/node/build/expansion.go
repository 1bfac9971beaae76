package build

import (
	"regexp"
	"strings"

	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
)

// maxExpansion limits the bytes that the instructions of a sealed stack's build have together once their variables are
// expanded. The frontend runs in the daemon, where no cgroup limits it, and forty lines "ENV a=$a$a" would need a terabyte.
const maxExpansion = 64 << 20

var (
	variableUse  = regexp.MustCompile(`\$\{?([\pL\pN_]*)(/?)`)
	variableName = regexp.MustCompile(`^[\pL\pN_]+$`)
)

// expansion has upper bounds on the lengths of variables, for all stages together. Floats cannot overflow.
type expansion struct {
	lengths map[string]float64
	other   float64 // of any variable: a predefined one, or one whose name is computed
}

// checkExpansion returns an error if a Dockerfile may exceed maxExpansion. variables are the arguments of the build and
// the environment of its base images, as NAME=VALUE, and triggers are their ONBUILD instructions.
func checkExpansion(dockerfile string, variables, triggers []string) error {
	e := &expansion{lengths: map[string]float64{}, other: 64}
	var state, total float64 // each instruction has a copy of the state: variables, labels and the like
	for _, v := range variables {
		name, value, _ := strings.Cut(v, "=")
		e.set(name, float64(len(value)))
		state += float64(len(v))
	}
	inherited := parseAll(triggers...)
	for _, n := range parseAll(dockerfile) {
		nodes := []*parser.Node{n}
		if strings.EqualFold(n.Value, "from") {
			nodes = append(nodes, inherited...)
		}
		for _, n := range nodes {
			size := e.apply(n)
			if kind := strings.ToLower(n.Value); kind != "run" && kind != "copy" && kind != "add" {
				state += size
			}
			if total += size + state; total > maxExpansion {
				return refuseInSeal("variables that expand to more than %d MiB in all of its instructions", maxExpansion>>20)
			}
		}
	}
	return nil
}

// parseAll returns the instructions of texts. The frontend reports those that cannot be parsed, and runs none of them.
func parseAll(texts ...string) (all []*parser.Node) {
	for _, text := range texts {
		if parsed, err := parser.Parse(strings.NewReader(text)); err == nil {
			all = append(all, parsed.AST.Children...)
		}
	}
	return all
}

// apply records the variables that an instruction sets, and returns a bound on its expanded length.
func (e *expansion) apply(n *parser.Node) (size float64) {
	assign := func(name, value string) {
		length := e.bound(value)
		size += e.bound(name) + length
		e.set(name, length)
	}
	switch parsed, _ := instructions.ParseInstruction(n); c := parsed.(type) { // see parseAll
	case *instructions.EnvCommand:
		for _, v := range c.Env {
			assign(v.Key, v.Value)
		}
	case *instructions.ArgCommand:
		for _, v := range c.Args {
			assign(v.Key, v.ValueString())
		}
	default:
		size = e.bound(n.Original)
		for word := n.Next; word != nil; word = word.Next { // in JSON, an escape can hide a dollar sign
			size += e.bound(word.Value)
		}
		for _, doc := range n.Heredocs {
			size += e.bound(doc.Content)
		}
	}
	return size
}

func (e *expansion) set(name string, length float64) {
	if variableName.MatchString(name) {
		e.lengths[name] = max(e.lengths[name], length)
	} else {
		e.other = max(e.other, length)
	}
}

// bound returns a bound on the expanded length of a text.
func (e *expansion) bound(text string) float64 {
	size, factor := float64(len(text)), 1.0
	for _, use := range variableUse.FindAllStringSubmatch(text, -1) {
		length := max(e.lengths[use[1]], e.other)
		if size += length; use[2] != "" && strings.HasPrefix(use[0], "${") { // ${a//x/y} may put y in place of each byte of a
			factor *= length + 1
		}
	}
	return size * factor
}
