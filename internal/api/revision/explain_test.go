package revision

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

// failedMigration returns the second revision of a stack, which has failed after its backup and its hook.
func failedMigration(f cluster.Failure) *cluster.Revision {
	return &cluster.Revision{
		Stack: "shop", Number: 2, Phase: cluster.Failed, Failure: &f, Applied: true, Migrates: true,
		RestorePoints: []cluster.RestorePoint{{Done: true}}, Writes: []cluster.ServiceWrite{{Migrates: true, Done: true}},
	}
}

func TestARevisionThatStaysAfterItsWatchIsFirstRolledBackWithoutData(t *testing.T) {
	r := failedMigration(cluster.Failure{Code: cluster.FailedRegression, Stays: cluster.StaysMigrated})
	text := ExplainInLine(cluster.History{{Number: 1, Phase: cluster.Served, Applied: true}, r}, r)

	plain, data := strings.Index(text, "'skep stack rollback shop'"), strings.Index(text, "'skep stack rollback --data shop'")
	if plain < 0 || data < plain {
		t.Error(text)
	}
}

func TestNoRestoreIsAdvisedBeforeAMigrationHasBegun(t *testing.T) {
	r := failedMigration(cluster.Failure{Code: cluster.FailedStart})
	r.Writes = []cluster.ServiceWrite{{Name: "shop_db", Done: true}, {Name: "shop_web", Migrates: true}}

	if text := ExplainInLine(cluster.History{{Number: 1, Phase: cluster.Served, Applied: true}, r}, r); strings.Contains(text, "--data") {
		t.Error(text)
	}
}

func TestAnUndoToAFailedRevisionSaysSo(t *testing.T) {
	stayed := failedMigration(cluster.Failure{Code: cluster.FailedRegression, Stays: cluster.StaysMigrated})
	r := &cluster.Revision{Number: 3, Phase: cluster.Failed, Failure: &cluster.Failure{}, Applied: true, RolledBackBy: 4}
	undo := &cluster.Revision{Number: 4, Phase: cluster.Served, Cause: cluster.ByAutoRollback, BackTo: 2, Applied: true}

	if text := ExplainInLine(cluster.History{stayed, r, undo}, r); !strings.Contains(text, "revision 2, which had failed too") {
		t.Error(text)
	}
}
