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
	say  Progress
	base func(ref string) string // an image's short id, "" if it is not known
	// onBuild returns how many instructions a base image has, 0 if it is not known.
	onBuild func(ref string) int
	work    []work                // by step
	of      map[digest.Digest]int // the step that a vertex belongs to
	at      int                   // the step that is being reported
	id      string                // the id in the last line that had one
	err     error                 // of say
	// before reports whether a step without a layer was reported by an earlier build. If it is nil,
	// the build uses no cache.
	before func(steps digest.Digest) bool
	chain  digest.Digest // sum of the build arguments, the steps until now and their base images
	fresh  []bool        // by stage: something that it is made of was not cached
	// keep and force are the options KeepContainers and ForceRemove of the build.
	keep, force bool
}

// work is the progress of a step in BuildKit.
type work struct {
	id                           string
	known, begun, done, cached   bool
	failed                       string
	log                          []*client.VertexLog // not reported yet
	told                         []*client.VertexLog // of RUN, as long as its container may be kept
	vertex                       digest.Digest
	container                    string // the id of RUN's container
	saidStep, saidRun, saidCache bool
	saidTriggers                 bool
}

func newConsole(p *plan, progress Progress, base func(string) string) *console {
	return &console{plan: p, say: progress, base: base, onBuild: func(string) int { return 0 }, work: make([]work, len(p.steps)), of: map[digest.Digest]int{}, fresh: make([]bool, len(p.stages))}
}

func (c *console) printf(format string, args ...any) {
	if c.err == nil {
		c.err = c.say(jsonstream.Message{Stream: fmt.Sprintf(format, args...)})
	}
}

// take records a status of BuildKit and reports the steps whose turn it is.
func (c *console) take(s *client.SolveStatus) {
	for _, v := range s.Vertexes {
		i, ok := c.of[v.Digest]
		if !ok {
			if i = c.find(v.Name); i < 0 {
				continue
			}
			c.of[v.Digest] = i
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
		if i, ok := c.of[l.Vertex]; ok {
			c.work[i].log = append(c.work[i].log, l)
		}
	}
	for c.at < len(c.steps) && c.tell(c.at) {
		c.at++
	}
}

// tell reports the progress of a step. It returns true if the step is complete.
func (c *console) tell(i int) bool {
	s, w := c.steps[i], &c.work[i]
	if s.position > 0 && !w.known && !c.passed(i) {
		return false
	}
	if !w.saidStep {
		w.saidStep = true
		c.printf("Step %d/%d : %s\n", i+1, len(c.steps), s.text)
	}
	if s.stage < 0 { // an ARG before the first stage has no result
		c.chain = digest.FromString(c.chain.String() + s.text)
		return true
	}
	if s.from != "" && (w.done || !w.known) {
		w.id = cmp.Or(c.base(s.from), w.id) // an image that stages share is named for one of them
	}
	base := s.text == c.stages[s.stage].SourceCode
	switch {
	case s.position == 0:
		w.id = digest.FromString(c.id + s.text).Encoded()[:12]
		if c.chain = digest.FromString(c.chain.String() + s.text); base {
			from := findStage(c.stages[:s.stage], c.stages[s.stage].BaseName)
			c.fresh[s.stage] = from >= 0 && c.fresh[from]
		} else if c.before != nil && c.before(c.chain) && !c.fresh[s.stage] {
			c.printf(" ---> Using cache\n")
		}
	case w.id == "":
		c.printf(" ---> Skipped: there is nothing to do for it\n")
		return true
	case s.from != "":
		c.tellTriggers(s, w)
	case w.cached && !w.saidCache:
		w.saidCache = true
		c.printf(" ---> Using cache\n")
	case w.begun && !w.cached && !w.saidRun && isRun(s):
		w.saidRun, w.container = true, newContainerID()
		c.printf(" ---> Running in %s\n", w.container[:12])
	}
	c.tellLog(w)
	if s.position > 0 && w.known && !w.done {
		return false
	}
	if s.position > 0 {
		c.chain = digest.FromString(c.chain.String() + s.text)
		if base {
			c.chain = digest.FromString(c.chain.String() + w.id)
		}
		c.fresh[s.stage] = c.fresh[s.stage] || !base && !w.cached
	}
	if w.saidRun && !c.keep {
		c.tellRemoval(w)
	}
	c.id = w.id
	c.printf(" ---> %s\n", w.id)
	return true
}

// tellRemoval reports that the container of a step was removed.
func (c *console) tellRemoval(w *work) {
	c.printf("Removing intermediate container %s\n", w.container[:12])
	w.told = nil
}

// tellTriggers reports the ONBUILD instructions of the base image.
func (c *console) tellTriggers(s step, w *work) {
	n := max(c.triggers[s.stage], c.onBuild(s.from)) // BuildKit has no vertex for some
	if w.saidTriggers || n <= 0 {
		return
	}
	w.saidTriggers = true
	if n == 1 {
		c.printf("# Executing 1 build trigger\n")
	} else {
		c.printf("# Executing %d build triggers\n", n)
	}
}

// alwaysArgs are build arguments that need no ARG.
var alwaysArgs = []string{"HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "NO_PROXY", "ALL_PROXY"}

// tellUnused warns of build arguments that the Dockerfile does not declare.
func (c *console) tellUnused(args map[string]*string) {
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

// told is the set of steps without a layer that builds have reported.
type told struct {
	mu  sync.Mutex
	ids map[digest.Digest]struct{}
}

const maxTold = 20000

// load reads the file that save writes. Without it, steps are reported as new.
func (t *told) load(file string) {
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

func (t *told) save(file string) error {
	t.mu.Lock()
	ids := slices.Collect(maps.Keys(t.ids))
	t.mu.Unlock()
	var text strings.Builder
	for _, id := range ids {
		text.WriteString(id.String() + "\n")
	}
	return os.WriteFile(file, []byte(text.String()), 0o600)
}

// before reports whether a step is in the set, and adds it.
func (t *told) before(id digest.Digest) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, known := t.ids[id]; known {
		return true
	}
	if t.ids == nil || len(t.ids) >= maxTold {
		t.ids = map[digest.Digest]struct{}{}
	}
	t.ids[id] = struct{}{}
	return false
}

func isRun(s step) bool { return len(s.text) > 3 && strings.EqualFold(s.text[:3], "RUN") }

// tellLog reports the output of a step's command, with stderr in red as in Docker.
func (c *console) tellLog(w *work) {
	for _, l := range w.log {
		if l.Stream == 2 {
			c.printf("\x1b[91m%s\x1b[0m", l.Data)
		} else {
			c.printf("%s", l.Data)
		}
	}
	if w.saidRun {
		w.told = append(w.told, w.log...)
	}
	w.log = nil
}

// passed reports whether BuildKit has started a later step. It then has no vertex for step i.
func (c *console) passed(i int) bool {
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
	for ; c.at < len(c.steps); c.at++ {
		w := &c.work[c.at]
		if failed && w.failed != "" {
			if c.tell(c.at); w.saidRun && c.force {
				c.tellRemoval(w)
			}
			return &c.steps[c.at]
		}
		if failed && !c.failsLater() {
			return nil
		}
		w.done = true
		if w.known && !w.begun {
			w.cached = true
		}
		w.begun = true // BuildKit sends no more statuses
		c.tell(c.at)
	}
	return nil
}

func (c *console) failsLater() bool {
	for _, w := range c.work[c.at:] {
		if w.failed != "" {
			return true
		}
	}
	return false
}
