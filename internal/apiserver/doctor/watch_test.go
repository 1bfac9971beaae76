package doctor

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

func TestPathsAreTestedInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		board := health.New(slog.New(slog.DiscardHandler))
		w := pathWatch{board: board, tested: time.Now()}
		fault := map[string]string{"vxlan of a": "no packet passes"}
		test := func(what string, after time.Duration, found map[string]string, complete bool, reported int) {
			t.Helper()
			began := time.Now()
			for !w.begin(health.DefaultDelay) {
				time.Sleep(time.Second)
			}
			w.record(found, complete)
			if got := board.Details(health.Path); time.Since(began) != after || len(got) != reported {
				t.Fatalf("%s: %v after %v, want %d faults after %v", what, got, time.Since(began), reported, after)
			}
		}
		test("a node joins", time.Minute, fault, true, 0)
		test("it has its networks", minTestInterval, nil, true, 0)
		broke := time.Now()
		test("a path breaks", time.Minute, fault, true, 0)
		test("it stays broken", minTestInterval, fault, true, 1)
		if late := board.List()[0].Since.Sub(broke); late > 45*time.Second {
			t.Errorf("the delay of the alert begins %v after the fault", late)
		}
		test("a node misses the test", minTestInterval, nil, false, 1)
		test("the path is repaired", minTestInterval, nil, true, 0)
		time.Sleep(minTestInterval)
		board.Set(health.Site, "web", "requests fail")
		test("requests fail", 0, fault, true, 1)
		test("the path is repaired again", minTestInterval, nil, true, 0)
		test("the site fails for another reason", time.Minute, nil, true, 0)
	})
}

// busyCable is a cable whose node c begins each test when the others have ended theirs.
type busyCable struct{ cable }

func (c *busyCable) Ask(ctx context.Context, node, kind string, req any) ([]byte, error) {
	if node == "c" {
		<-time.After(3 * time.Second)
	}
	return c.cable.Ask(ctx, node, kind, req)
}

func TestABusyNodeIsNoBrokenPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &busyCable{cable{mtu: 1450, passes: func(from, to string, _ int, _ bool) bool { return from != "c" && to != "c" }}}
		l := networkTest{nodes: c, paths: paths{}, failed: map[string]error{}, services: map[string][]skepapi.ServiceProbe{}}
		l.run(t.Context(), []string{"a", "b", "c"}, false)
		if found := l.paths.judge(dataPort, func(id string) string { return id }); len(found) > 0 {
			t.Errorf("found %+v", found)
		}
	})
}

func TestNetworkDoctorNamesKnownProblemsOfHosts(t *testing.T) {
	found := hostFindings([]skepapi.ProblemStatus{
		{Condition: string(health.ForwardingOff)}, {Condition: string(health.Path)}, {Condition: string(health.DiskFull)},
		{Condition: string(health.SubnetOverlap), Severity: skepapi.SeverityNote},
	})
	if len(found) != 1 || found[0].Condition != string(health.ForwardingOff) || found[0].Level != Error {
		t.Errorf("found %+v", found)
	}
}
