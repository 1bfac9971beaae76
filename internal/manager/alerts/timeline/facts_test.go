package timeline

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
)

func TestARevisionNamesWhoAskedForItAndStoresNeitherOutputNorAdvice(t *testing.T) {
	w := volumetest.New(t)
	commit := cluster.Commit{ID: "1a2b3c4d5e", Author: "root"}
	failure := &cluster.Failure{Code: cluster.FailedStart, Detail: "web is unhealthy", Output: "hunter2"}

	w.AddRevision(cluster.Revision{Stack: "shop", Cause: cluster.ByCommit, Commit: commit}, cluster.Served)
	w.AddRevision(cluster.Revision{
		Stack: "shop", Cause: cluster.ByValues, Who: "ann", Commit: commit, Values: []string{"KEY"}, Failure: failure, RolledBackBy: 3,
		Applied: true, RestorePoints: []cluster.RestorePoint{{Done: true}},
	}, cluster.Failed)
	w.AddRevision(cluster.Revision{Stack: "shop", Cause: cluster.ByAutoRollback, Commit: commit, BackTo: 1}, cluster.Served)
	w.AddRevision(cluster.Revision{Stack: "shop", Cause: cluster.ByHand, Who: "bob", Blocked: []cluster.Risk{{Text: "it loses data"}}}, cluster.Blocked)
	w.AddRevision(cluster.Revision{Stack: "shop", Cause: cluster.ByCommit, Commit: commit}, cluster.Building)

	var got []string
	for _, f := range facts(time.Now(), w.View()) {
		got = append(got, fmt.Sprintf("%s|%s|%s", f.Author, strings.TrimPrefix(f.Title, "Deploy of stack shop, "), f.Detail))
	}

	want := []string{
		"git|revision 1, commit 1a2b3c4 of root: served|",
		"ann|revision 2, values: KEY: failed|web is unhealthy; the stack was rolled back to revision 1",
		"skep|revision 3, back to 1: served|",
		"bob|revision 4: blocked|it is blocked by these risks: it loses data",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got:\n%s", strings.Join(got, "\n"))
	}
}
