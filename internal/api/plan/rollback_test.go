package plan_test

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

func planRollback(s *plantest.Swarm, number int, o cluster.OrderOptions) *plan.Plan {
	o.Prune = true
	content := s.Content(s.History.Get(number).ConfigID)
	return plan.New(plan.Order{Content: content, Cause: cluster.ByRollback, BackTo: number, OrderOptions: o}, &s.State)
}

// stateWith returns a stack with a revision for each part of a text such as "a, b failed, a undo=1". A part has the image
// of the service web, and then the words of describe.
func stateWith(t *testing.T, history string) *plan.State {
	s := &plan.State{}
	for part := range strings.SplitSeq(history, ", ") {
		words := strings.Fields(part)
		r := &cluster.Revision{Number: len(s.History) + 1, Cause: cluster.ByHand, ConfigID: words[0], Applied: true, Phase: cluster.Served}
		s.History = append(s.History, r)
		for _, word := range words[1:] {
			describe(t, s.History, word)
		}

		if s.Content(r.ConfigID) == nil && r.ConfigID != "dropped" {
			s.Contents = append(s.Contents, revision.Content{ID: r.ConfigID, Stack: stackOf(t, "services: {web: {image: "+r.ConfigID+"}}")})
		}
	}

	s.LiveID = s.History.Live().ConfigID
	return s
}

// describe changes the newest revision of a history as a word says.
func describe(t *testing.T, h cluster.History, word string) {
	r := h.Newest()
	word, value, _ := strings.Cut(word, "=")
	number, _ := strconv.Atoi(value)

	switch word {
	case "failed", "monitoring", "superseded":
		r.Enter(cluster.Phase(word), time.Unix(1, 0))
	case "blocked":
		r.Phase, r.Applied = cluster.Blocked, false
	case "restart":
		r.Cause = cluster.ByRestart
	case "undo":
		r.Cause, r.BackTo = cluster.ByAutoRollback, number
		h.Get(r.Number - 1).RolledBackBy = r.Number
	case "rollback":
		r.Cause, r.BackTo = cluster.ByRollback, number
	case "restored":
		r.Restores = []cluster.Restore{{Done: true}}
	case "fetching": // a restore that has not got further
		r.Restores, r.Applied = []cluster.Restore{{}}, false
	case "restoring":
		r.Restores, r.Applied = []cluster.Restore{{}}, false
		r.Enter(cluster.Restoring, time.Unix(1, 0))
	case "migrates":
		r.Migrates = true
	case "backed-up":
		r.Migrates, r.RestorePoints = true, []cluster.RestorePoint{{Done: true}}
	default:
		t.Fatalf("unknown word %q", word)
	}
}

func TestAnUndoAndARollbackReturnToWhatHasServed(t *testing.T) {
	for _, c := range []struct {
		history        string
		rollback, undo int // the targets of a rollback now, and of the undo of the next deploy
	}{
		{"a", 0, 1},
		{"a failed", 0, 0},
		{"a, b", 1, 2},
		{"a, b monitoring", 1, 2},
		{"a, b, b", 1, 3},
		{"a, b, b restart", 1, 2},
		{"a, b, c blocked", 1, 2},
		{"a, b failed", 1, 1},
		{"a, b failed, c", 1, 3},
		{"a, b superseded, c failed", 1, 1},
		{"a, b failed, a undo=1", 0, 3},
		{"a, b, c failed, b undo=2", 1, 4},
		{"a, b monitoring failed", 1, 2},
		{"a, b monitoring failed, a undo=1", 0, 3},
		{"a, b monitoring failed, c", 1, 3},
		{"a, b, a rollback=1", 2, 3},
		{"a, b, c, b rollback=2 restored", 1, 4},
		{"a, dropped, c", 1, 3},
	} {
		s := stateWith(t, c.history)

		target, err := s.RollbackTarget("app", 0, cluster.OrderOptions{})
		if got := cmp.Or(target, &cluster.Revision{}).Number; got != c.rollback || (err != nil) != (got == 0) {
			t.Errorf("%s: a rollback returns to %d, want %d: %v", c.history, got, c.rollback, err)
		}

		next := &revision.Content{Stack: stackOf(t, "services: {web: {image: next}}")}
		if got := s.Fallback(next); got != c.undo {
			t.Errorf("%s: an undo returns to %d, want %d", c.history, got, c.undo)
		}
	}
}

func TestAnUndoReturnsToTheSameProject(t *testing.T) {
	s := plantest.New()
	deploy(t, s, "services: {web: {image: web}}", false)
	deploy(t, s, "services: {mail: {image: mail}}", false)

	for service, want := range map[string]int{"web": 1, "mail": 2, "third": 2} {
		if got := s.Fallback(&revision.Content{Stack: stackOf(t, "services: {"+service+": {image: next}}")}); got != want {
			t.Errorf("%s: an undo returns to %d, want %d", service, got, want)
		}
	}
}

func TestTheTargetOfARollbackFitsTheData(t *testing.T) {
	data, jobs := cluster.OrderOptions{Data: true}, cluster.OrderOptions{RunJobs: true}
	for _, c := range []struct {
		history string
		number  int
		options cluster.OrderOptions
		want    string // "target N", or a part of the error
	}{
		{history: "a, b failed, c", number: 2, want: "target 2"},
		{history: "a, b", number: 7, want: "has no revision 7"},
		{history: "dropped, b", number: 1, want: "are not kept"},
		{history: "a, b backed-up", options: data, want: "target 1"},
		{history: "a, b backed-up, b backed-up", options: data, want: "target 2"},
		{history: "a, b backed-up, b restart backed-up", options: data, want: "target 2"},
		{history: "a, b backed-up, b", options: data, want: "target 1"},
		{history: "a, b, c backed-up, b rollback=2", options: data, want: "target 2"},
		{history: "a, b backed-up failed, a undo=1", options: data, want: "target 1"},
		{history: "a, b backed-up, a rollback=1 restored", options: data, want: "has been restored already"},
		{history: "a, b backed-up, a rollback=1 restored", number: 2, want: "add --run-jobs"},
		{history: "a, b backed-up, a rollback=1 restored", number: 2, options: jobs, want: "target 2"},
		{history: "a, b backed-up, a rollback=1 fetching failed", want: "target 1"},
		{history: "a, b backed-up, a rollback=1 restoring failed", want: "add --data to try again"},
		{history: "a, b backed-up, c, a rollback=1 restoring failed", options: data, want: "target 1"},
		{history: "a, b backed-up failed, a undo=1, c backed-up failed, a undo=3", options: data, want: "name revision 1 for the data from before the first"},
	} {
		target, err := stateWith(t, c.history).RollbackTarget("app", c.number, c.options)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint("target ", target.Number)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s, with %d and %+v: got %q, want %q", c.history, c.number, c.options, got, c.want)
		}
	}
}

func TestTheDataOfARevisionIsFromBeforeTheNextMigration(t *testing.T) {
	for history, want := range map[string]int{ // the revision whose restore points have the data of the first
		"a, b backed-up":                        2,
		"a, b, c backed-up, d backed-up":        3,
		"a, b backed-up failed, a undo=1":       2,
		"a, b backed-up blocked, c backed-up":   3,
		"a backed-up, b":                        0,
		"a, b migrates, c backed-up":            0,
		"a, b rollback=1 restored, c backed-up": 0,
	} {
		migration, err := plan.RestorePointsOf(stateWith(t, history).History, 1)
		if got := cmp.Or(migration, &cluster.Revision{}).Number; got != want || (err != nil) != (want == 0) {
			t.Errorf("%s: got %d, want %d: %v", history, got, want, err)
		}
	}
}

func TestARestoreLeavesAnUntouchedRedis(t *testing.T) {
	const file = `volumes: {db: {}, cache: {}, files: {}}
services:
  db: {image: mysql, volumes: [db:/d]}
  cache: {image: redis, volumes: [cache:/d]}
  files: {image: files, volumes: [files:/d]}`

	for name, c := range map[string]struct {
		backedUp, unfinished, written, pruned string // names of services
		want                                  string // the restored services, or a part of the error
	}{
		"untouched":                   {backedUp: "db cache files", want: "[db files]"},
		"the revision has changed it": {backedUp: "db cache", written: "cache", want: "[db cache]"},
		"it is the only one":          {backedUp: "cache", want: "[cache]"},
		"a backup has failed":         {backedUp: "db files", unfinished: "files", pruned: "files", want: "[db]"},
		"a backup is gone":            {backedUp: "db files", pruned: "db", want: "no longer exists"},
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New()
			deploy(t, s, file, false)
			s.Volumes = []skepapi.NodeVolume{
				keptVolume("app_db", "db", "MySQL"), keptVolume("app_cache", "cache", "Redis"), keptVolume("app_files", "files", ""),
			}

			migration := &cluster.Revision{Writes: []cluster.ServiceWrite{{Name: "app_" + c.written}}}
			var backups []cluster.Backup
			for _, service := range strings.Fields(c.backedUp) {
				point := cluster.RestorePoint{Service: "app_" + service, Backups: []string{service}, Done: service != c.unfinished}
				migration.RestorePoints = append(migration.RestorePoints, point)
				if service != c.pruned {
					backups = append(backups, cluster.Backup{
						ID: service, Kind: cluster.BackupVolumes, Owner: point.Service, Snapshot: "s", Volumes: []cluster.TransferVolume{{Name: point.Service}},
					})
				}
			}

			err := s.ChooseRestores(migration, backups)
			var restored []string
			for _, b := range s.Restores {
				restored = append(restored, b.ID)
			}
			if got := fmt.Sprint(restored, err); !strings.Contains(got, c.want) {
				t.Errorf("got %s, want %s", got, c.want)
			}

			stays := slices.Contains(s.Losses(), "The volume app_cache is not restored, and stays as it is.")
			if stays == slices.Contains(restored, "cache") {
				t.Errorf("%v are restored, and the losses are %q", restored, s.Losses())
			}
		})
	}
}
