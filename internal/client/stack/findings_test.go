package stack

import (
	"io"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestATerminalAsksOnceAboutARisk(t *testing.T) {
	risks := []cluster.Risk{{Code: cluster.VariableBlank, Subject: "KEY", Text: "the variable KEY is not set"}}
	for answer, accepted := range map[string]bool{"y\n": true, " Yes\r\n": true, "n\n": false, "\n": false, "": false} {
		docker, run := &fakeDocker{in: io.NopCloser(strings.NewReader(answer)), terminal: true}, runFlags{}
		run.decideByHand(docker, false /* strict */, cluster.ByHand)

		err := run.review(t.Context(), risks)
		if err == nil { // a deploy reviews its plan before and after the builds
			err = run.review(t.Context(), risks)
		}

		shown := docker.out.String()
		askedOnce := strings.Count(shown, "Continue? [y/N]") == 1 && strings.Contains(shown, risks[0].Text)
		if (err == nil) != accepted || (len(run.accepted) == 1) != accepted || !askedOnce {
			t.Errorf("answer %q: error %v, accepted risks %v, output %q", answer, err, run.accepted, shown)
		}
	}
}

func TestWhichRisksStopAScript(t *testing.T) {
	const login, blank = cluster.LoginRemoved, cluster.VariableBlank

	for name, c := range map[string]struct {
		code, accept          cluster.RiskCode
		yes, strict, rollback bool
		stops, accepted       bool
	}{
		"an empty volume":         {code: cluster.DataSwapped, stops: true},
		"a public database":       {code: cluster.DatabasePublic, stops: true},
		"a login":                 {code: login, stops: true},
		"an allow list":           {code: cluster.AllowListRemoved, stops: true},
		"backups":                 {code: cluster.BackupsRemoved, stops: true},
		"a value":                 {code: cluster.VariableEmptied, stops: true},
		"a new blank variable":    {code: blank},
		"with --yes":              {code: cluster.DataSwapped, yes: true, accepted: true},
		"with its code":           {code: login, accept: login, accepted: true},
		"with another code":       {code: login, accept: cluster.DataSwapped, stops: true},
		"a rollback":              {code: cluster.DataUnmounted, rollback: true},
		"a rollback of a login":   {code: login, rollback: true, stops: true},
		"a host name":             {code: cluster.HostNameRemoved},
		"a host name, and strict": {code: cluster.HostNameRemoved, strict: true, stops: true},
		"strict, with --yes":      {code: blank, strict: true, yes: true, stops: true},
		"strict, with its code":   {code: blank, strict: true, accept: blank, accepted: true},
	} {
		cause := cluster.ByHand
		if c.rollback {
			cause = cluster.ByRollback
		}
		run := runFlags{yes: c.yes, acceptedCodes: riskCodes{c.accept}}
		run.decideByHand(&fakeDocker{}, c.strict, cause)

		err := run.review(t.Context(), []cluster.Risk{{Code: c.code}})
		if (err != nil) != c.stops || (len(run.accepted) > 0) != c.accepted {
			t.Errorf("%s: error %v, accepted risks %v", name, err, run.accepted)
		}
		if err != nil && !strings.HasSuffix(err.Error(), "add --accept "+string(c.code)) {
			t.Errorf("%s: the error does not name the flag: %v", name, err)
		}
	}
}
