package scenarios

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sim/machines"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// stepsPerLife is small, since many short lives find more than few long ones, and are easier to read when they fail.
const stepsPerLife = 3

// TestTheLifeOfAStack takes a stack through random steps and faults, and checks every rule after each step. To extend it,
// add to lifeSteps, lifeFaults or lifeRules.
func TestTheLifeOfAStack(t *testing.T) {
	for _, seed := range testenv.Seeds(t, 6, 779, 888) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			names := []string{"m1 w1", "m1"}[seed%2]
			if seed%16 == 6 { // three managers take longer to simulate
				names = "m1 m2 m3 w1"
			}

			inSwarm(t, names, func(t *testing.T, f *fleet.Fleet) { newLife(t, f, seed, strings.Fields(names)).play() })
		})
	}
}

// life is the stack shop, and what its user expects of it.
type life struct {
	*fleet.Fleet
	*rand.Rand
	t     *testing.T
	nodes []string // the last one has the database

	repository *machines.Repository // nil if the stack is deployed by hand
	file       string               // the Compose file of deploys by hand
	sealed     bool

	// live is what the stack must run, and served has what each revision has run that has served, by its number.
	live   appVersion
	served map[int]appVersion
	// restarted is the last revision whose tasks have shown that they can be started again.
	restarted int
	// newest is the number of the last version that was written, and color is the stored value of COLOR.
	newest int
	color  string

	// rows has the acknowledged writes whose loss no command has named.
	rows    []dataRow
	lastRow int

	journal []string
}

func newLife(t *testing.T, f *fleet.Fleet, seed uint64, nodes []string) *life {
	l := &life{
		Fleet: f, Rand: rand.New(rand.NewPCG(seed, 0)), t: t, nodes: nodes,
		file: filepath.Join(t.TempDir(), "compose.yaml"), served: map[int]appVersion{}, color: defaultColor,
	}

	l.sealed = l.oneIn(2)
	if l.oneIn(2) {
		l.repository = machines.NewRepository(t)
	}
	l.note("nodes: %v, sealed: %t, from git: %t", nodes, l.sealed, l.repository != nil)

	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("SKEP_SEED=%d SKEP_SEEDS=1 repeats this life:\n%s", seed, strings.Join(l.journal, "\n"))
		}
	})

	return l
}

func (l *life) play() {
	l.create()
	l.checkWrites() // writes the first row

	for range stepsPerLife {
		if l.oneIn(3) {
			l.fault()
			l.awaitRecovery()
		}

		step := l.chooseStep()
		l.note("step: %s", step.name)
		step.run(l)
		l.checkRules()
	}
}

// create deploys the first version.
func (l *life) create() {
	l.Do("m1", "gateway enable --no-acme")
	l.Do("m1", "backup target add --passphrase-file "+l.File("a passphrase of some length")+" local "+l.t.TempDir())

	follow := "stack follow --pushers-are-admins shop "
	if l.sealed {
		l.Do("m1", "stack seal shop --host-name shop.test")
		follow = "stack follow shop "
	}

	l.live = appVersion{volume: "data", worker: l.oneIn(2), replicas: anyOf(l, 1, 1, 1, 2), order: anyOf(l, "start-first", "start-first", "stop-first")}
	l.live = l.nextVersion()
	line := l.publish(l.live)
	if l.repository != nil {
		line = follow + l.repository.URL
	}

	if r := l.run(line, nil); r.Exit != 0 {
		l.t.Fatalf("the first deploy has failed:\n%s", r.Out)
	}
	l.served[l.history().Live().Number] = l.live
}

// publish writes the files of a version, and returns the command that deploys them.
func (l *life) publish(v appVersion) string {
	l.note("  files: %+v", v)
	if l.repository != nil {
		l.repository.Push(v.composeFile(l.dataNode()))
		return "stack redeploy shop"
	}

	fleet.WriteFile(l.t, l.file, v.composeFile(l.dataNode()))
	return "stack deploy -c " + l.file + " shop"
}

// run runs a command at m1, and calls meanwhile unless it is nil. The field Out of the result has all output.
func (l *life) run(line string, meanwhile func()) fleet.Result {
	var out bytes.Buffer
	shown := strings.ReplaceAll(line, l.file, filepath.Base(l.file))
	l.note("  $ skep %s", shown)

	args := append([]string{fleet.SkepBin()}, strings.Fields(line)...)
	wait := l.Start(l.t.Context(), []string{"DOCKER_HOST=unix://" + l.Socket("m1")}, args, &out, &out)
	if meanwhile != nil {
		meanwhile()
	}

	exit := make(chan int, 1)
	go func() { exit <- wait() }()

	select {
	case code := <-exit:
		r := fleet.Result{Out: out.String(), Exit: code}
		l.LogCommand(shown, r)
		l.note("  exit code %d", code)
		return r
	case <-time.After(30 * time.Minute):
		l.t.Fatalf("%s does not end", shown)
		return fleet.Result{}
	}
}

// history returns the revisions of the stack, once m1 has a leader.
func (l *life) history() cluster.History {
	var answer skepapi.History
	l.Eventually("the history", func() string {
		answer = skepapi.History{}
		return errorText(l.Call("m1", "GET", "/skep/stacks/shop/revisions", nil, &answer))
	})

	return answer.Revisions
}

// awaitHistory waits until the revisions are in a state, and returns them.
func (l *life) awaitHistory(what string, reached func(cluster.History) bool) cluster.History {
	for began := time.Now(); ; time.Sleep(250*time.Millisecond + time.Since(began)/10) {
		h := l.history()
		if reached(h) {
			return h
		}
		if time.Since(began) > 20*time.Minute {
			l.t.Fatalf("waiting for %s, the newest revision stays at %+v", what, h.Newest())
		}
	}
}

// visit starts steady visitors.
func (l *life) visit() *visitors.Traffic {
	return visitors.Visitor{URL: lifeURL, Every: time.Second, Patience: 3 * time.Minute}.Start(l.Fleet, "m1")
}

func (l *life) dataNode() string { return l.nodes[len(l.nodes)-1] }

func (l *life) oneIn(n int) bool { return l.IntN(n) == 0 }

// moment returns a time between milliseconds and 16 seconds.
func (l *life) moment() time.Duration {
	return time.Duration(l.Int64N(int64(16*time.Second) >> l.IntN(5)))
}

// note adds a line to the journal, which a failed life prints.
func (l *life) note(format string, args ...any) {
	l.journal = append(l.journal, time.Now().UTC().Format("15:04:05.0 ")+fmt.Sprintf(format, args...))
}
