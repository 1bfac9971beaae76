package migrate

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

var certificateEnd = time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)

// inPhases returns a migration of the nodes a, b and so on. "-" is a node that the command goes on without.
func inPhases(phases string) *migration {
	m := &migration{Options: Options{Hosts: []string{"a"}}, inventory: &inventory{Swarm: &swarm.ClusterInfo{}}}
	for i, p := range strings.Fields(phases) {
		n := &node{ID: string(rune('a' + i)), Name: string(rune('a' + i)), Expires: certificateEnd.AddDate(0, -i, 0)}
		if p != "-" {
			n.host = &host{phase: phase(p)}
		}
		m.Nodes = append(m.Nodes, n)
	}
	return m
}

// fails reports whether an error has the words, or is nil if there are none.
func fails(err error, want string) bool {
	return (err == nil) == (want == "") && strings.Contains(fmt.Sprint(err), want)
}

func TestWhichCommandsGoOnAfterAnInterruption(t *testing.T) {
	const incomplete, closed = "does not serve on all hosts", "no way back"
	for _, c := range []struct {
		phases            string
		resumes           bool
		run, undo, finish string // a part of the refusal
	}{
		{"ready ready", false, "", "", incomplete},
		{"switching ready", true, "", "", incomplete},
		{"serving switching", true, "", "", incomplete},
		{"serving ready", true, "", "", incomplete},
		{"serving serving", true, "", "", ""},
		{"serving -", true, "", "", ""},
		{"undoing serving", false, "go on with `skep migrate undo a`", "", incomplete},
		{"finishing serving", false, "go on with `skep migrate finish a`", closed, ""},
		{"finished finishing", false, "go on with `skep migrate finish a`", closed, ""},
		{"finished switching", true, "", closed, "b does not run skep yet"},
	} {
		m := inPhases(c.phases)
		if resumes, err := checkResume(m); resumes != c.resumes || !fails(err, c.run) {
			t.Errorf("%s: run resumes: %t, %v", c.phases, resumes, err)
		}
		if err := checkUndo(m, time.Time{}); !fails(err, c.undo) {
			t.Errorf("%s: undo: %v", c.phases, err)
		}
		if err := checkFinish(m); !fails(err, c.finish) {
			t.Errorf("%s: finish: %v", c.phases, err)
		}
	}
}

func TestNoMixOfPhasesIsADeadEnd(t *testing.T) {
	// An undo and a finish exclude each other, so their phases do not mix.
	for _, all := range [][]phase{{ready, switching, serving, undoing, undone}, {ready, switching, serving, finishing, finished}} {
		for i := range 5 * 5 * 5 {
			phases := fmt.Sprintf("%s %s %s", all[i%5], all[i/5%5], all[i/25])
			m := inPhases(phases)
			_, errRun := checkResume(m)
			errUndo := checkUndo(m, time.Time{})
			if errRun != nil && errUndo != nil && checkFinish(m) != nil {
				t.Errorf("%s: all commands refuse", phases)
			}
			if errUndo == nil && strings.Contains(phases, "finish") {
				t.Errorf("%s: Docker would start without its volumes", phases)
			}
		}
	}
}

func TestTheWayBackEndsWithTheFirstCertificateOfDocker(t *testing.T) {
	m, end := inPhases("serving -"), certificateEnd.AddDate(0, -1, 0)
	if before, after := checkUndo(m, end), checkUndo(m, end.Add(time.Second)); before != nil || !fails(after, "expired on 2026-05-01") {
		t.Errorf("before: %v; after: %v", before, after)
	}
	if m.Swarm = nil; checkUndo(m, end.AddDate(10, 0, 0)) != nil {
		t.Error("a host without a swarm has no deadline")
	}
}
