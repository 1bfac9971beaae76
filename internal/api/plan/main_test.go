package plan_test

import (
	"testing"

	"github.com/skep-dev/skep/internal/limit/workfactor"
)

func TestMain(m *testing.M) {
	workfactor.LowerForTests()
	m.Run()
}
