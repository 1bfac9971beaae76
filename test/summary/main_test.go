package main

import (
	"strings"
	"testing"
)

func TestOnlyTestsThatNoStageRanAreListed(t *testing.T) {
	const run = `
{"Action":"run","Package":"a","Test":"TestLater"}
{"Action":"output","Package":"a","Test":"TestLater","Output":"    a_test.go:3: needs root\n"}
{"Action":"skip","Package":"a","Test":"TestLater"}
{"Action":"run","Package":"a","Test":"TestNever/part"}
{"Action":"output","Package":"a","Test":"TestNever/part","Output":"    a_test.go:7: needs root\n"}
{"Action":"skip","Package":"a","Test":"TestNever/part"}
{"Action":"skip","Package":"without tests"}
{"Action":"run","Package":"a","Test":"TestLater"}
{"Action":"pass","Package":"a","Test":"TestLater"}
{"Action":"run","Package":"a","Test":"TestNever/part"}
{"Action":"run","Package":"b","Test":"TestSilent"}
{"Action":"output","Package":"a","Test":"TestNever/part","Output":"    a_test.go:8: seed 5\n"}
{"Action":"output","Package":"a","Test":"TestNever/part","Output":"    a_test.go:9: knot is not installed\n"}
{"Action":"output","Package":"a","Test":"TestNever/part","Output":"--- SKIP: TestNever/part (0.00s)\n"}
{"Action":"skip","Package":"a","Test":"TestNever/part"}
{"Action":"skip","Package":"b","Test":"TestSilent"}
{"Action":"fail","Package":"c","Test":"TestBroken"}
{"Action":"fail","Package":"c"}
{"Action":"fail","Package":"does not compile"}
`
	const want = `Skipped, and why:
  knot is not installed
      a TestNever/part
  no reason is given
      b TestSilent
`
	s, err := read(strings.NewReader(run))
	if err != nil {
		t.Fatal(err)
	}
	if got := s.counts(); got != "1 passed, 2 failed, 2 skipped" {
		t.Error(got)
	}
	var got strings.Builder
	if write(&got, s.skipped); got.String() != want {
		t.Errorf("got:\n%swant:\n%s", &got, want)
	}
}

func TestAFailureIsShownWithoutTheLogsOfDaemons(t *testing.T) {
	s, err := read(strings.NewReader(`
{"Action":"output","Package":"a","Test":"TestRows","Output":"=== RUN   TestRows\n"}
{"Action":"output","Package":"a","Test":"TestRows","Output":"    a_test.go:3: a row is lost\n"}
{"Action":"output","Package":"a","Test":"TestRows","Output":"    fleet.go:9: --- m1/daemon.log\n"}
{"Action":"output","Package":"a","Test":"TestRows","Output":"        daemon is ready\n"}
{"Action":"fail","Package":"a","Test":"TestRows"}
`))
	if got := strings.Join(s.failures, ""); err != nil || got != "Failed: a TestRows\n  a_test.go:3: a row is lost\n" {
		t.Errorf("%q, %v", got, err)
	}
}
