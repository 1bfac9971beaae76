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
		run.decideByHand(docker, false /* strict */, false /* remedy */)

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

func TestARiskToDataStopsAScript(t *testing.T) {
	for name, c := range map[string]struct {
		code                cluster.RiskCode
		yes, strict, remedy bool
		stops, accepted     bool
	}{
		"an empty volume":         {code: cluster.DataSwapped, stops: true},
		"a public database":       {code: cluster.DatabasePublic, stops: true},
		"with --yes":              {code: cluster.DataSwapped, yes: true, accepted: true},
		"a rollback":              {code: cluster.DataUnmounted, remedy: true},
		"a host name":             {code: cluster.HostNameRemoved},
		"a host name, and strict": {code: cluster.HostNameRemoved, strict: true, stops: true},
	} {
		run := runFlags{yes: c.yes}
		run.decideByHand(&fakeDocker{}, c.strict, c.remedy)

		err := run.review(t.Context(), []cluster.Risk{{Code: c.code}})
		if (err != nil) != c.stops || (len(run.accepted) > 0) != c.accepted {
			t.Errorf("%s: error %v, accepted risks %v", name, err, run.accepted)
		}
	}
}
