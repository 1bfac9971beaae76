package stack

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	dockercli "github.com/docker/cli/cli"

	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// outcomeOf submits revision 1 of the stack app to a manager that answers with history, and returns what is printed.
func outcomeOf(t *testing.T, run runFlags, history func() skepapi.History) (text string, _ error) {
	revisions := func(r *http.Request) any {
		if r.Method == http.MethodPost {
			return skepapi.Plan{Revision: &cluster.Revision{Number: 1, Phase: cluster.Waiting}}
		}
		return history()
	}
	docker := &fakeDocker{APIClient: (&countingDaemon{answers: map[string]any{pathOf("app", "revisions"): revisions}}).start(t)}

	err := run.carryOut(t.Context(), docker, func(context.Context) (*Deployment, error) {
		return &Deployment{Plan: skepapi.Plan{Stack: "app"}, api: docker}, nil
	})
	return docker.out.String(), err
}

func exitCodeOf(err error) int {
	if status, ok := errors.AsType[dockercli.StatusError](err); ok {
		return status.StatusCode
	}
	if err != nil {
		return 1
	}
	return 0
}

func TestTheEndOfARevisionDecidesTheExitCode(t *testing.T) {
	failed := func(code cluster.FailureCode, undoneBy int) *cluster.Revision {
		failure := &cluster.Failure{Code: code, Detail: "the detail", Output: "the output"}
		return &cluster.Revision{Number: 1, Phase: cluster.Failed, Failure: failure, RolledBackBy: undoneBy}
	}
	undo := func(phase cluster.Phase) *cluster.Revision {
		return &cluster.Revision{Number: 2, BackTo: 7, Phase: phase}
	}
	type answers = []cluster.History // the last one is repeated

	for name, c := range map[string]struct {
		answers answers
		code    int
		words   string
	}{
		"it serves":                       {answers{{{Number: 1, Phase: cluster.Checking}}, {{Number: 1, Phase: cluster.Served}}}, 0, "serves"},
		"it is watched in the background": {answers{{{Number: 1, Phase: cluster.Monitoring}}, {failed(cluster.FailedRegression, 0)}}, 0, "serves"},
		"its files ask for a watch": {
			answers{{{Number: 1, Phase: cluster.Monitoring, Awaited: true}}, {failed(cluster.FailedRegression, 0)}}, exitcode.NotWorking, "the detail",
		},
		"it is undone": {
			answers{{failed(cluster.FailedCheck, 2), undo(cluster.Starting)}, {failed(cluster.FailedCheck, 2), undo(cluster.Starting)},
				{failed(cluster.FailedCheck, 2), undo(cluster.Served)}},
			exitcode.NotWorking, "was rolled back to revision 7",
		},
		"it does not start": {answers{{failed(cluster.FailedStart, 0)}}, exitcode.NotWorking, "the output"},
		"it is refused":     {answers{{failed(cluster.FailedRefused, 0)}}, 1, "the detail"},
		"it is held":        {answers{{{Number: 1, Phase: cluster.Blocked}}}, 1, "skep stack accept app"},
		"it is superseded":  {answers{{{Number: 1, Phase: cluster.Superseded}}}, exitcode.NotWorking, "another client has changed"},
		"it takes too long": {answers{{{Number: 1, Phase: cluster.BackingUp, Waits: "a backup"}}}, exitcode.NotWorking, "it waits for a backup"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var result bytes.Buffer
				asked := 0
				var last cluster.History
				text, err := outcomeOf(t, runFlags{timeout: time.Minute, result: &result}, func() skepapi.History {
					last = c.answers[min(asked, len(c.answers)-1)]
					asked++
					return skepapi.History{Revisions: last}
				})

				if exitCodeOf(err) != c.code {
					t.Errorf("the exit code is %d, want %d: %v", exitCodeOf(err), c.code, err)
				}
				checkWords(t, fmt.Sprint(text, err), c.words)

				var printed cluster.Revision
				if err := json.Unmarshal(result.Bytes(), &printed); err != nil || printed.Phase != last[0].Phase {
					t.Errorf("the JSON is %q: %v", &result, err)
				}
			})
		})
	}
}
