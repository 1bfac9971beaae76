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
	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// stepsPerLife is small, since many short lives find more than few long ones, and are easier to read when they fail.
const stepsPerLife = 3

// TestTheLifeOfAStack takes a stack through random steps and faults, and checks every rule after each step. To extend it,
// add to lifeSteps, lifeFaults or lifeRules.
func TestTheLifeOfAStack(t *testing.T) {
	for _, seed := range testenv.Seeds(t, 8, 442, 933) {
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

	// colleague has the role operate for the stack. It is confined once the stack has had a seal.
	colleague tenant.Client
	confined  bool
	// inbox gets the messages of a receiver without --logs, and search is nil until it is first needed.
	inbox  *inbox.Server
	search *markerSearch

	// live is what the stack must run, and served has what each revision has run that has served, by its number.
	live   appVersion
	served map[int]appVersion
	// restarted is the last revision whose tasks have shown that they can be started again.
	restarted int
	// newest is the number of the last version, value or host name that was made up.
	newest int
	// commits has the last commit of each version, by its number.
	commits map[int]string

	stored   appValues
	settings lifeSettings

	// rows has the acknowledged writes whose loss no command has named.
	rows    []dataRow
	lastRow int
	// keptFiles are the databases that were moved from a container into volumes.
	keptFiles []string

	journal []string
}

func newLife(t *testing.T, f *fleet.Fleet, seed uint64, nodes []string) *life {
	l := &life{
		Fleet: f, Rand: rand.New(rand.NewPCG(seed, 0)), t: t, nodes: nodes,
		file: filepath.Join(t.TempDir(), "compose.yaml"), commits: map[int]string{},
	}

	if l.oneIn(2) {
		l.repository = machines.NewRepository(t)
	}
	l.note("nodes: %v, from git: %t", nodes, l.repository != nil)

	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("SKEP_SEED=%d SKEP_SEEDS=1 repeats this life:\n%s", seed, strings.Join(l.journal, "\n"))
		}
	})

	return l
}

func (l *life) play() {
	l.Do("m1", "gateway enable --no-acme")
	l.Do("m1", "node update --label-add data=yes "+l.dataNode())
	l.Do("m1", "backup target add --passphrase-file "+l.File("a passphrase of some length")+" local "+l.t.TempDir())

	l.inbox, l.colleague = inbox.Start(l.Fleet, "m1"), operator(l.Fleet, "shop")
	l.Do("m1", "swarm update --alert-after 5s")
	l.Do("m1", "alert receiver add --no-test plain "+l.inbox.URL+"/plain")

	l.perhapsDiscardDraft()
	l.storeFirstValues()
	l.create()
	l.checkWrites() // writes the first row

	// These are cheap, and most faults show only when a later step meets them.
	for _, prepare := range []func(){l.addHostName, l.changeMainName, l.scale, l.storeValues} {
		if l.oneIn(3) {
			prepare()
		}
	}

	for range stepsPerLife {
		l.perhapsFault()

		step := l.chooseStep()
		l.note("step: %s", step.name)
		step.run(l)
		l.checkRules()
	}

	l.searchSettledStack()
}

func (l *life) perhapsFault() {
	if l.oneIn(3) {
		l.fault()
		l.awaitRecovery()
	}
}

// create deploys the first version.
func (l *life) create() {
	follow := "stack follow --pushers-are-admins shop "
	if l.oneIn(2) {
		l.seal()
		l.perhapsDiscardDraft()
		follow = "stack follow shop "
	}

	l.settings, l.keptFiles = lifeSettings{replicas: 1}, nil
	l.live = appVersion{
		volume: "data", worker: l.oneIn(2), healthCheck: l.oneIn(3), report: l.oneIn(5),
		replicas: anyOf(l, 0, 0, 0, 0, 1, 2), order: anyOf(l, "start-first", "start-first", "stop-first"),
	}
	l.live = l.nextVersion()

	line := l.publish(l.live)
	if l.repository != nil {
		line = follow + l.repository.URL
	}

	l.must(line)
	l.served, l.restarted = map[int]appVersion{l.history().Live().Number: l.live}, 0
}

// publish writes the files of a version, and returns the command that deploys them.
func (l *life) publish(v appVersion) string {
	l.note("  files: %+v", v)
	if l.repository != nil {
		l.commits[v.number] = l.repository.Push(v.composeFile())
		return "stack redeploy shop"
	}

	fleet.WriteFile(l.t, l.file, v.composeFile())
	return "stack deploy -c " + l.file + " shop"
}

// must runs a command that must succeed, and returns all its output.
func (l *life) must(line string) string {
	r := l.run(line, nil)
	if r.Exit != 0 {
		l.t.Fatalf("%s has failed:\n%s", line, r.Out)
	}

	return r.Out
}

// run runs a command at m1, and calls meanwhile unless it is nil. The field Out of the result has all output, which must
// have no value.
func (l *life) run(line string, meanwhile func()) fleet.Result {
	return l.runAt(l.Socket("m1"), line, meanwhile)
}

// runAt is run for the client of a socket.
func (l *life) runAt(socket, line string, meanwhile func()) fleet.Result {
	var out bytes.Buffer
	shown := strings.ReplaceAll(line, l.file, filepath.Base(l.file))
	l.note("  $ skep %s", shown)

	args := append([]string{fleet.SkepBin()}, strings.Fields(line)...)
	wait := l.Start(l.t.Context(), []string{"DOCKER_HOST=unix://" + socket}, args, &out, &out)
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
		l.wantNoMarker("the output of "+shown, r.Out, valueMarker)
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
	return visitors.Visitor{URL: l.url(), Every: time.Second, Patience: 3 * time.Minute}.Start(l.Fleet, "m1")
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
