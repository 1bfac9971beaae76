package build

import (
	"bytes"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/buildkit/frontend/dockerfile/parser"

	"github.com/skep-dev/skep/internal/errs"
)

// step is an instruction of a Dockerfile, as the classic builder counts them.
type step struct {
	text  string
	stage int
	// position is the step's number among those of its stage that BuildKit executes, from 1. It is 0 if the
	// step only changes the image's configuration.
	position int
	from     string // the base image of FROM; "" for another stage or scratch
}

// plan is a Dockerfile up to the stage that is built.
type plan struct {
	steps    []step
	stages   []instructions.Stage
	executed []int // by stage: the number of steps that BuildKit executes
	// triggers has, by stage, the number of the base image's ONBUILD instructions that BuildKit executes.
	triggers []int
	args     map[string]bool // the names that ARG declares
}

// parsePlan parses a Dockerfile. Errors have Docker's messages.
func parsePlan(text []byte, target string) (*plan, error) {
	tree, err := parser.Parse(bytes.NewReader(text))
	if err != nil {
		return nil, errs.Invalidf("%v", err)
	}
	stages, meta, err := instructions.Parse(tree.AST, nil)
	if err != nil {
		return nil, errs.Invalidf("%v", err)
	}
	if len(stages) == 0 {
		return nil, errs.Invalidf("No build stage in current context")
	}
	p := &plan{stages: stages, args: map[string]bool{}}
	for _, arg := range meta {
		p.steps = append(p.steps, step{text: arg.String(), stage: -1})
		p.declare(&arg)
	}
	last := len(stages) - 1
	if target != "" {
		if last = findStage(stages, target); last < 0 {
			return nil, errs.Invalidf("failed to reach build target %s in Dockerfile", target)
		}
	}
	for i := range stages[:last+1] {
		p.addStage(i)
	}
	return p, nil
}

func (p *plan) declare(arg *instructions.ArgCommand) {
	for _, a := range arg.Args {
		p.args[a.Key] = true
	}
}

// empty reports whether the last stage is only FROM scratch, for which Docker creates no image.
func (p *plan) empty() bool {
	last := p.steps[len(p.steps)-1]
	return last.stage >= 0 && last.text == p.stages[last.stage].SourceCode && strings.EqualFold(p.stages[last.stage].BaseName, "scratch")
}

func (p *plan) addStage(i int) {
	s := &p.stages[i]
	from := step{text: s.SourceCode, stage: i}
	n := 0
	if !strings.EqualFold(s.BaseName, "scratch") && findStage(p.stages[:i], s.BaseName) < 0 {
		n++
		from.position, from.from = n, s.BaseName
	}
	p.steps = append(p.steps, from)
	for _, c := range s.Commands {
		st := step{text: fmt.Sprint(c), stage: i}
		if isEmptyRun(c) {
			p.steps = append(p.steps, st)
			continue
		}
		switch c := c.(type) {
		case *instructions.ArgCommand:
			p.declare(c)
		case *instructions.AddCommand, *instructions.CopyCommand, *instructions.RunCommand, *instructions.WorkdirCommand:
			n++
			st.position = n
		}
		p.steps = append(p.steps, st)
	}
	p.executed, p.triggers = append(p.executed, n), append(p.triggers, 0)
}

// isEmptyRun reports whether an instruction is `RUN []`, which BuildKit refuses.
func isEmptyRun(c instructions.Command) bool {
	run, ok := c.(*instructions.RunCommand)
	return ok && !run.PrependShell && len(run.CmdLine) == 0
}

// forBuildKit returns the Dockerfile with each `RUN []`, which BuildKit refuses, commented out. The length is unchanged.
func (p *plan) forBuildKit(dockerfile []byte) []byte {
	text := bytes.Clone(dockerfile)
	lines := bytes.Split(text, []byte("\n")) // they share text's memory
	for _, s := range p.stages {
		for _, c := range s.Commands {
			if !isEmptyRun(c) {
				continue
			}
			for _, at := range c.Location() {
				for _, line := range lines[at.Start.Line-1 : at.End.Line] {
					if len(line) > 0 {
						line[0] = '#'
					}
				}
			}
		}
	}
	return text
}

// findStage returns the index of the stage with a name or number, or -1.
func findStage(all []instructions.Stage, ref string) int {
	for i := len(all) - 1; i >= 0; i-- {
		if all[i].Name != "" && strings.EqualFold(all[i].Name, ref) {
			return i
		}
	}
	if n, err := strconv.Atoi(ref); err == nil && n >= 0 && n < len(all) {
		return n
	}
	return -1
}

// vertexPrefix matches the prefix of a vertex name in BuildKit, as "[stage 2/5] ". The stage is only named if there
// are several.
var vertexPrefix = regexp.MustCompile(`^\[(?:([^\]\s]+) )? *(\d+)/(\d+)\] `)

// find returns the index of the step that a vertex name belongs to, or -1. The triggers of a base image
// (ONBUILD) are counted between FROM and the other steps, and belong to FROM. find also records their number in
// p.triggers.
func (p *plan) find(name string) int {
	m := vertexPrefix.FindStringSubmatch(name)
	if m == nil {
		return -1
	}
	stage := 0
	if m[1] != "" {
		n, isNumber := strings.CutPrefix(m[1], "stage-")
		if stage = findStage(p.stages, m[1]); stage < 0 && isNumber {
			stage = findStage(p.stages, n)
		}
	}
	if stage < 0 || stage >= len(p.executed) {
		return -1
	}
	position, err := strconv.Atoi(m[2])
	if err != nil {
		return -1
	}
	total, err := strconv.Atoi(m[3])
	if err != nil {
		return -1
	}
	triggers := total - p.executed[stage]
	p.triggers[stage] = max(p.triggers[stage], triggers)
	if position > 1 {
		position = max(1, position-triggers)
	}
	for i, s := range p.steps {
		if s.stage == stage && s.position == position {
			return i
		}
	}
	return -1
}
