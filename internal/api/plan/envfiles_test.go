package plan_test

import (
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestARollbackSkipsARevisionThatOnlyLacksTheRecordOfItsEnvFiles(t *testing.T) {
	s := stateWith(t, "a, b, c")
	unrecorded := *s.Content("c").Stack
	unrecorded.RecordsEnvFiles = false
	s.Content("b").Stack = &unrecorded

	if target, err := s.RollbackTarget("app", 0, cluster.OrderOptions{}); err != nil || target.Number != 1 {
		t.Errorf("it returns to %+v: %v", target, err)
	}
}
