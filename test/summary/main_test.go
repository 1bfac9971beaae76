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
