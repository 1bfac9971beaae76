package build

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/moby/buildkit/client"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/opencontainers/go-digest"
)

// console reports a build in the format of Docker's classic builder: step by step in the order of
// the Dockerfile, even if BuildKit executes several at once.
type console struct {
	*plan
	progress Progress
	base     func(ref string) string // an image's short id, "" if it is not known
	// onBuild returns how many ONBUILD instructions a base image has, 0 if it is not known.
	onBuild func(ref string) int
	work    []work                // by step
	stepOf  map[digest.Digest]int // the step that a vertex belongs to
	current int                   // the step that is being reported
	lastID  string                // the id that was last printed as a step's result
	err     error                 // the first error of progress
	// reportedBefore reports whether a step without a layer was reported by an earlier build. If it is nil,
	// the build uses no cache.
	reportedBefore func(steps digest.Digest) bool
	chain          digest.Digest // sum of the build arguments, the steps until now and their base images
	rebuilt        []bool        // by stage: something that it is made of was not cached
	// keep and force are the options KeepContainers and ForceRemove of the build.
	keep, force bool
}

// work is the progress of a step in BuildKit.
type work struct {
	id                                    string              // the short id to print as the step's result
	known, begun, done, cached            bool                // known: BuildKit has a vertex for the step
	failed                                string              // the vertex's error, or ""
	log                                   []*client.VertexLog // not reported yet
	output                                []*client.VertexLog // the reported log of RUN, as long as its container may be kept
	vertex                                digest.Digest
	container                             string // the id of RUN's container
	printedStep, printedRun, printedCache bool
	printedTriggers                       bool
}

func newConsole(p *plan, progress Progress, base func(string) string) *console {
	return &console{plan: p, progress: progress, base: base, onBuild: func(string) int { return 0 },
		work: make([]work, len(p.steps)), stepOf: map[digest.Digest]int{}, rebuilt: make([]bool, len(p.stages))}
}

func (c *console) printf(format string, args ...any) {
	if c.err == nil {
		c.err = c.progress(jsonstream.Message{Stream: fmt.Sprintf(format, args...)})
	}
}

// update records a status of BuildKit and reports the steps whose turn it is.
func (c *console) update(s *client.SolveStatus) {
	for _, v := range s.Vertexes {
		i, ok := c.stepOf[v.Digest]
		if !ok {
			if i = c.find(v.Name); i < 0 {
				continue
			}
			c.stepOf[v.Digest] = i
		}
		w := &c.work[i]
		w.known, w.id, w.vertex = true, v.Digest.Encoded()[:12], v.Digest
		if _, ref, ok := strings.Cut(v.Name, "] FROM "); ok && c.steps[i].from != "" {
			c.steps[i].from, _, _ = strings.Cut(ref, "@") // with its variables filled in
		}
		w.begun = w.begun || v.Started != nil
		w.cached = w.cached || v.Cached
		w.done = w.done || v.Completed != nil && v.Error == ""
		w.failed = v.Error
	}
	for _, l := range s.Logs {
		if i, ok := c.stepOf[l.Vertex]; ok {
			c.work[i].log = append(c.work[i].log, l)
		}
	}
	for c.current < len(c.steps) && c.printStep(c.current) {
		c.current++
	}
}

// printStep reports the progress of a step. It returns true if the step is complete.
func (c *console) printStep(i int) bool {
	s, w := c.steps[i], &c.work[i]
	// A step that BuildKit executes (position > 0) waits for its vertex, unless a later step shows that it has none.
	if s.position > 0 && !w.known && !c.laterStepBegun(i) {
		return false
	}
	if !w.printedStep {
		w.printedStep = true
		c.printf("Step %d/%d : %s\n", i+1, len(c.steps), s.text)
	}
	if s.stage < 0 { // an ARG before the first stage has no result
		c.chain = digest.FromString(c.chain.String() + s.text)
		return true
	}
	// The result of FROM is the id of the base image, once its vertex is done or if it has no vertex.
	if s.from != "" && (w.done || !w.known) {
		w.id = cmp.Or(c.base(s.from), w.id) // if stages share an image, its vertex is named for only one of them
	}
	isFrom := s.text == c.stages[s.stage].SourceCode
	switch {
	case s.position == 0: // the step only changes the configuration, or is a FROM without an image
		w.id = digest.FromString(c.lastID + s.text).Encoded()[:12]
		if c.chain = digest.FromString(c.chain.String() + s.text); isFrom {
			from := findStage(c.stages[:s.stage], c.stages[s.stage].BaseName)
			c.rebuilt[s.stage] = from >= 0 && c.rebuilt[from]
		} else if c.reportedBefore != nil && c.reportedBefore(c.chain) && !c.rebuilt[s.stage] {
			c.printf(" ---> Using cache\n")
		}
	case w.id == "":
		c.printf(" ---> Skipped: there is nothing to do for it\n")
		return true
	case s.from != "":
		c.printTriggers(s, w)
	case w.cached && !w.printedCache:
		w.printedCache = true
		c.printf(" ---> Using cache\n")
	case w.begun && !w.cached && !w.printedRun && isRun(s):
		w.printedRun, w.container = true, newContainerID()
		c.printf(" ---> Running in %s\n", w.container[:12])
	}
	c.printLog(w)
	if s.position > 0 && w.known && !w.done {
		return false
	}
	if s.position > 0 {
		c.chain = digest.FromString(c.chain.String() + s.text)
		if isFrom {
			c.chain = digest.FromString(c.chain.String() + w.id)
		}
		c.rebuilt[s.stage] = c.rebuilt[s.stage] || !isFrom && !w.cached
	}
	if w.printedRun && !c.keep {
		c.printRemoval(w)
	}
	c.lastID = w.id
	c.printf(" ---> %s\n", w.id)
	return true
}

// printRemoval reports that the container of a step was removed.
func (c *console) printRemoval(w *work) {
	c.printf("Removing intermediate container %s\n", w.container[:12])
	w.output = nil
}

// printTriggers reports the ONBUILD instructions of the base image.
func (c *console) printTriggers(s step, w *work) {
	n := max(c.triggers[s.stage], c.onBuild(s.from)) // BuildKit has no vertex for some triggers
	if w.printedTriggers || n <= 0 {
		return
	}
	w.printedTriggers = true
	if n == 1 {
		c.printf("# Executing 1 build trigger\n")
	} else {
		c.printf("# Executing %d build triggers\n", n)
	}
}

// alwaysArgs are build arguments that need no ARG.
var alwaysArgs = []string{"HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "NO_PROXY", "ALL_PROXY"}

// printUnusedArgs warns of build arguments that the Dockerfile does not declare.
func (c *console) printUnusedArgs(args map[string]*string) {
	var unused []string
	for _, name := range slices.Sorted(maps.Keys(args)) {
		if !c.args[name] && !slices.Contains(alwaysArgs, strings.ToUpper(name)) && !strings.HasPrefix(name, "BUILDKIT_") {
			unused = append(unused, name)
		}
	}
	if len(unused) > 0 {
		c.printf("[Warning] One or more build-args %v were not consumed\n", unused)
	}
}

// reportedSteps is the set of steps without a layer that builds have reported.
type reportedSteps struct {
	mu  sync.Mutex
	ids map[digest.Digest]struct{}
}

const maxReported = 20000

// load reads the file that save writes. Without it, steps are reported as new.
func (t *reportedSteps) load(file string) {
	text, err := os.ReadFile(file)
	if err != nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ids = map[digest.Digest]struct{}{}
	for id := range strings.Lines(string(text)) {
		t.ids[digest.Digest(strings.TrimSpace(id))] = struct{}{}
	}
}

func (t *reportedSteps) save(file string) error {
	t.mu.Lock()
	ids := slices.Collect(maps.Keys(t.ids))
	t.mu.Unlock()
	var text strings.Builder
	for _, id := range ids {
		text.WriteString(id.String() + "\n")
	}
	return os.WriteFile(file, []byte(text.String()), 0o600)
}

// checkAndAdd reports whether a step is in the set, and adds it.
func (t *reportedSteps) checkAndAdd(id digest.Digest) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, known := t.ids[id]; known {
		return true
	}
	if t.ids == nil || len(t.ids) >= maxReported {
		t.ids = map[digest.Digest]struct{}{}
	}
	t.ids[id] = struct{}{}
	return false
}

func isRun(s step) bool { return len(s.text) > 3 && strings.EqualFold(s.text[:3], "RUN") }

// printLog reports the output of a step's command, with stderr (stream 2) in red as in Docker.
func (c *console) printLog(w *work) {
	for _, l := range w.log {
		if l.Stream == 2 {
			c.printf("\x1b[91m%s\x1b[0m", l.Data)
		} else {
			c.printf("%s", l.Data)
		}
	}
	if w.printedRun {
		w.output = append(w.output, w.log...)
	}
	w.log = nil
}

// laterStepBegun reports whether BuildKit has started a step after step i. If step i has no vertex by then, it gets none.
func (c *console) laterStepBegun(i int) bool {
	for _, w := range c.work[i+1:] {
		if w.begun {
			return true
		}
	}
	return false
}

// end reports the remaining steps after the build. If the build failed, it stops at the step that
// failed and returns it.
func (c *console) end(failed bool) (last *step) {
	for ; c.current < len(c.steps); c.current++ {
		w := &c.work[c.current]
		if failed && w.failed != "" {
			if c.printStep(c.current); w.printedRun && c.force {
				c.printRemoval(w)
			}
			return &c.steps[c.current]
		}
		// The failure belongs to no step, so the remaining steps are not reported.
		if failed && !c.failsLater() {
			return nil
		}
		w.done = true
		if w.known && !w.begun {
			w.cached = true
		}
		w.begun = true // BuildKit sends no more statuses
		c.printStep(c.current)
	}
	return nil
}

// failsLater reports whether the current step or a later one has failed.
func (c *console) failsLater() bool {
	for _, w := range c.work[c.current:] {
		if w.failed != "" {
			return true
		}
	}
	return false
}
