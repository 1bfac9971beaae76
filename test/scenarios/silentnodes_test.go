package scenarios

import (
	"strings"
	"testing"
)

func TestAPlanNamesANodeThatHasNotSearchedItsContainers(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		const warning = "node w1 has not said whether"
		s.Do("m1", s.deploy(release{version: 1}))
		dryRun := s.deploy(release{version: 2}) + " --dry-run"
		if got := s.Try("m1", dryRun); strings.Contains(got.Out+got.Err, warning) {
			s.t.Errorf("a node that answers is named:\n%s%s", got.Out, got.Err)
		}

		s.Skep("machine", "kill", "w1")

		got := s.Try("m1", dryRun)
		contains(s.t, got.Out+got.Err, warning)
	})
}
