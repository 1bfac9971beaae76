package servicelogs

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/node/engine"
)

func TestGrepSelectsTheLastMatches(t *testing.T) {
	for _, c := range []struct {
		follow bool
		task   string
		sent   int
	}{{sent: 2}, {follow: true, sent: 2}, {task: "t1", sent: 2}, {task: "t1", follow: true, sent: 2}} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeSwarm{
				tasks: func() []swarm.Task { return []swarm.Task{task("t1", "n1", swarm.TaskStateRunning)} },
				nodes: map[string]*fakeEngine{"n1": {lines: map[string][]string{"t1": {"e1\n", "e2\n", "a\n", "e3\n", "b\n", "c\n"}}}},
			}
			ctx, cancel := context.WithCancel(t.Context())
			got, done := "", make(chan error)
			opts := Options{LogsOptions: engine.LogsOptions{Stdout: true, Tail: 2, Follow: c.follow}, Grep: `^e\d$`}
			go func() {
				done <- (&Reader{Control: f.control(), Nodes: f}).Logs(ctx, "web", c.task, opts, func(bool) {}, func(e Entry) error {
					got += string(e.Line)
					return nil
				})
			}()
			synctest.Wait()
			cancel()
			if err := <-done; err != nil || got != "e2\ne3\n" || int(f.sent.Load()) != c.sent {
				t.Errorf("%+v: got %q, %v; the node has sent %d lines", c, got, err, f.sent.Load())
			}
		})
	}
}

func TestGrepMatchesALongLineAsAWhole(t *testing.T) {
	pattern, _ := compile("needle")
	var got []string
	m := matcher{pattern: pattern, yield: func(e Entry) error { got = append(got, string(e.Line)); return nil }}
	for _, part := range []string{"a nee", "!other\n", "dle", " b\n", "hay", "stack\n", "last needle"} {
		e := engine.LogEntry{Stream: "stdout", Line: []byte(part), Partial: !strings.HasSuffix(part, "\n")}
		if part[0] == '!' {
			e.Stream = "stderr"
		}
		m.add(Entry{LogEntry: e})
	}
	if m.flush(); fmt.Sprintf("%q", got) != `["a nee" "dle" " b\n" "last needle"]` {
		t.Errorf("got %q", got)
	}
}

func TestCostlyPatternsAreRefused(t *testing.T) {
	for _, pattern := range []string{"(", strings.Repeat("a", maxPattern+1), strings.Repeat(".{1000}", 3)} {
		if _, err := compile(pattern); !errdefs.IsInvalidArgument(err) {
			t.Errorf("%.20s: %v", pattern, err)
		}
	}
}
