package stack

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
)

func TestTheHistoryPointsToTheLogOfALongBuildError(t *testing.T) {
	const cause = `process "/bin/sh -c npm ci" did not complete successfully`
	result := func(detail string) string {
		r := &cluster.Revision{Stack: "shop", Phase: cluster.Failed, Failure: &cluster.Failure{Code: cluster.FailedBuild, Detail: detail}}
		r.Commit.ID = "1a2b3c4d5e"

		return (&revisionLine{record: r, content: new(revision.Content)}).Result()
	}

	if got := result(cause); got != cause {
		t.Errorf("a short error: %q", got)
	}

	got := result(cause + strings.Repeat("\nnpm error missing from the lock file", 20))
	if len(got) > 250 || !strings.HasPrefix(got, cause) || !strings.HasSuffix(got, "'skep stack history --log shop 1a2b3c4'") {
		t.Errorf("a long error: %q", got)
	}
}
