package migrations

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// minute returns a time after the configs of an oldStack were stored.
func minute(n int) time.Time { return stacksStored.Add(time.Duration(n) * time.Minute) }

// oldStack is the stack shop as an earlier release has stored it.
type oldStack struct {
	configs       map[int]fields // the fields of its revisions by their numbers; "label" is the value of outcomeLabel
	deploys, runs []fields
	open          fields
	paused        bool
	recovery      *cluster.Recovery
	others        []store.Change
}

// deployed returns a deploy of 1.3 that began at a minute, and took one.
func deployed(number, at int, result string, more fields) fields {
	d := fields{
		"Revision": number, "ConfigID": cluster.RevisionName("shop", number), "Outcome": result, "Started": minute(at),
		"Progress": fields{"Planned": true, "Written": true, "BackedUp": true},
	}
	if result != "deploying" && result != "watching" {
		d["Ended"] = minute(at + 1)
	}
	for name, value := range more {
		d[name] = value
	}

	return d
}

// ran returns a run that was queued at a minute, began one later, and took two. Its id is that of its commit.
func ran(commit string, number, at int, result string, more fields) fields {
	r := fields{"ID": commit, "Commit": commit, "Branch": "main", "Revision": number, "Outcome": result, "Queued": minute(at)}
	if result != "queued" {
		r["Started"] = minute(at + 1)
	}
	if result != "queued" && result != "deploying" {
		r["Ended"], r["Reported"] = minute(at+3), result
	}
	for name, value := range more {
		r[name] = value
	}

	return r
}

func (o oldStack) store(t *testing.T, format uint32) *store.Store {
	t.Helper()
	changes := append(slices.Clone(o.others), store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, Format: format, Recovery: o.recovery}))

	for number, more := range o.configs {
		create := oldRevision(t, number, "", specInStack("shop"))
		spec := create.Object.(*cluster.Config).Spec
		for name, value := range more {
			if name == "label" {
				spec.Labels[outcomeLabel] = value.(string)
			} else {
				spec.Data = withField(spec.Data, name, value)
			}
		}
		changes = append(changes, create)
	}

	if len(o.deploys)+len(o.runs) > 0 {
		changes = append(changes, store.Stacks.Create(&cluster.Stack{
			Name: "shop", Follow: &cluster.StackFollow{Paused: o.paused},
			FormerHistory: cluster.FormerHistory{Deploys: encoded(t, o.deploys), Runs: encoded(t, o.runs), Open: encoded(t, o.open)},
		}))
	}
	for _, run := range o.runs {
		changes = append(changes, store.RunLogs.Create(&cluster.RunLog{ID: run["ID"].(string), Redacted: run["of 1.2"] == nil}))
	}

	st := store.New()
	if err := st.Apply(1, store.Entry{At: stacksStored, Changes: changes}); err != nil {
		t.Fatal(err)
	}

	return st
}

// converted returns the state after the late migrations. It writes one group of each plan, as leaders do that crash.
func (o oldStack) converted(t *testing.T) store.View {
	t.Helper()
	st := o.store(t, formatOf14)

	for range 50 {
		todo := planLate(minute(1000), st.View())
		if len(todo) == 0 {
			return st.View()
		}
		write(t, st, todo[0]...)
	}

	t.Fatal("the conversion does not end")
	return store.View{}
}

// summary describes a revision by the fields that are set.
func summary(r *cluster.Revision) string {
	words := []string{strconv.Itoa(r.Number), string(r.Cause), string(r.Phase)}
	add := func(set bool, word ...any) {
		if set {
			words = append(words, fmt.Sprint(word...))
		}
	}

	if r.Failure != nil {
		add(true, r.Failure.Code)
	}
	add(r.Who != "", "by=", r.Who)
	add(r.Commit.ID != "", "commit=", r.Commit.ID)
	add(r.Build != nil, "built")
	add(r.BackTo != 0, "back=", r.BackTo)
	add(r.RollsBack != 0, "undoes=", r.RollsBack)
	add(r.RolledBackBy != 0, "undone=", r.RolledBackBy)
	add(r.Older, "older")
	add(r.Migrates, "migrates")
	add(r.Restored(), "restored")
	add(!r.Applied, "unapplied")

	return strings.Join(words, " ")
}

func TestOldHistoriesBecomeRevisions(t *testing.T) {
	failed, unfinished := fields{"label": "failed"}, fields{"label": "unfinished"}
	one, first := map[int]fields{1: nil}, deployed(1, 0, "served", nil)
	byJob := func(commit string) fields { return fields{"Author": "stack:shop", "Commit": commit} }
	held := fields{"Held": []cluster.Risk{{Code: cluster.DataSwapped}}}
	const served = "1 hand served by=root"

	for name, c := range map[string]struct {
		old  oldStack
		want []string
	}{
		"without a record": {
			oldStack{configs: map[int]fields{3: nil, 4: failed, 5: {"Note": "back to 3"}, 6: unfinished}},
			[]string{"3 hand served by=root", "4 hand failed start by=root", "5 rollback served by=root back=3 older", "6 hand failed interrupted by=root"},
		},
		"a commit that was undone": {
			oldStack{
				configs: map[int]fields{1: nil, 2: failed, 3: {"Note": "back to 1", "Back": true}},
				deploys: []fields{
					deployed(1, 2, "served", byJob("a")), deployed(2, 12, "failed", fields{"Commit": "b", "RolledBackTo": 1}),
					deployed(3, 13, "served", fields{"Author": "stack:shop", "Commit": "a", "BackTo": 1}),
				},
				runs: []fields{ran("a", 1, 0, "served", nil), ran("b", 2, 10, "failed", nil)},
			},
			[]string{"1 commit served commit=a built", "2 commit failed start commit=b built undone=3", "3 auto-rollback served commit=a back=1 undoes=2 older"},
		},
		"data restored after an undo": {
			oldStack{configs: map[int]fields{1: nil, 2: failed, 3: {"Back": true}}, deploys: []fields{
				first, deployed(2, 10, "failed", fields{"RolledBackTo": 1, "Progress": fields{"Planned": true, "Migrates": true, "Backups": []string{"x"}}}),
				deployed(3, 20, "served", fields{"Author": "dev", "BackTo": 1, "Progress": fields{"Restores": []fields{{"Backup": "x", "Ended": true}}}}),
			}},
			[]string{served, "2 hand failed migration by=root undone=3 migrates", "3 rollback served by=dev back=1 older restored"},
		},
		"under way": {
			oldStack{
				configs: map[int]fields{1: nil, 2: unfinished}, deploys: []fields{first, deployed(2, 12, "deploying", byJob("b"))},
				runs: []fields{ran("b", 2, 10, "deploying", nil), ran("c", 0, 13, "queued", nil)},
			},
			[]string{served, "2 commit failed interrupted commit=b built", "3 commit queued commit=c built unapplied"},
		},
		"before its first write": {
			oldStack{
				configs: map[int]fields{1: nil, 2: unfinished}, open: fields{"Order": fields{"New": true}},
				deploys: []fields{first, deployed(2, 10, "deploying", fields{"Progress": nil})},
			},
			[]string{served, "2 hand failed interrupted by=root unapplied"},
		},
		"watched": {
			oldStack{configs: map[int]fields{1: unfinished}, deploys: []fields{deployed(1, 0, "watching", nil)}},
			[]string{served},
		},
		"served, and superseded in a later attempt": {
			oldStack{configs: one, deploys: []fields{deployed(1, 0, "superseded", nil)}},
			[]string{served},
		},
		"failed builds before and after a deploy": {
			oldStack{configs: one, deploys: []fields{deployed(1, 10, "served", nil)}, runs: []fields{
				ran("a", 0, 0, "failed", nil), ran("b", 0, 20, "superseded", nil), ran("c", 0, 30, "failed", fields{"Unreachable": true}),
			}},
			[]string{served, "2 commit superseded commit=b built unapplied", "3 commit failed unreachable commit=c built unapplied"},
		},
		"a head is not tried again after a deploy by hand": {
			oldStack{configs: one, deploys: []fields{deployed(1, 10, "served", nil)}, runs: []fields{ran("a", 0, 0, "failed", fields{"Unreachable": true})}},
			[]string{served, "2 commit failed build commit=a built unapplied"},
		},
		"held": {
			oldStack{configs: one, deploys: []fields{first}, runs: []fields{ran("a", 0, 10, "failed", held)}},
			[]string{served, "2 commit queued commit=a built unapplied"},
		},
		"held before a deploy by hand": {
			oldStack{configs: one, deploys: []fields{deployed(1, 20, "served", nil)}, runs: []fields{ran("a", 0, 10, "failed", held)}},
			[]string{served, "2 commit failed build commit=a built unapplied"},
		},
		"held and paused": {
			oldStack{paused: true, runs: []fields{ran("a", 0, 10, "failed", held)}},
			[]string{"1 commit failed build commit=a built unapplied"},
		},
		"queued in a swarm that goes back in time": {
			oldStack{recovery: &cluster.Recovery{Until: minute(20)}, runs: []fields{ran("a", 0, 10, "queued", nil)}},
			[]string{"1 commit superseded commit=a built unapplied"},
		},
		"cancelled while it was built": {
			oldStack{runs: []fields{ran("a", 0, 10, "deploying", fields{"Cancelled": true})}},
			[]string{"1 commit failed cancelled commit=a built unapplied"},
		},
		"a run whose config is gone": {
			oldStack{configs: map[int]fields{9: nil}, runs: []fields{ran("a", 8, -10, "served", nil)}},
			[]string{"8 commit served commit=a built", "9 hand served by=root"},
		},
		"a removed stack": {oldStack{deploys: []fields{first}, runs: []fields{ran("a", 1, 0, "served", nil)}}, nil},
	} {
		v := c.old.converted(t)

		var got []string
		for _, r := range store.History(v, "shop") {
			got = append(got, summary(r))
			if config := store.Configs.Get(v, r.ConfigID); config != nil {
				if err := labels.Check(labels.Config, config.Spec.Labels, nil); err != nil || r.Labels[outcomeLabel] != "" {
					t.Errorf("%s: revision %d has the labels %v: %v", name, r.Number, r.Labels, err)
				}
			}
			if r.Build != nil && (store.RunLogs.Get(v, r.Build.ID) != nil) != r.Build.Ended {
				t.Errorf("%s: the build %+v must have a log exactly if it has ended", name, r.Build)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got\n%s\nwant\n%s", name, strings.Join(got, "\n"), strings.Join(c.want, "\n"))
		}

		if s := store.Stacks.Get(v, "shop"); !s.Converted() || v.Cluster().Converted != formatOf14 {
			t.Errorf("%s: the record is %+v, and the swarm is converted to %d", name, s, v.Cluster().Converted)
		}
	}
}

func TestACommitKeepsItsTimesItsStatusAndItsEntryInTheTimeline(t *testing.T) {
	stamp := func(at int) string { return strconv.FormatInt(minute(at).UnixNano(), 10) }
	v := oldStack{
		configs: map[int]fields{1: {"Served": []string{"0123456789"}, "Note": "web: image"}},
		deploys: []fields{deployed(1, 2, "served", nil)},
		runs:    []fields{ran("abcdefabcdef", 1, 0, "served", fields{"Author": "Ada"}), ran("b", 0, 10, "failed", fields{"Cancelled": true})},
		others:  []store.Change{store.Timeline.Create(&cluster.TimelineEntry{ID: "e", Key: "deploy/shop/1", State: stamp(2)})},
	}.converted(t)

	h := store.History(v, "shop")
	r := h.Get(1)
	if !r.Began().Equal(minute(0)) || !r.Entered(cluster.Building).Equal(minute(1)) || !r.Settled().Equal(minute(3)) {
		t.Errorf("the steps are %v", r.Steps)
	}
	if r.Changes != "web: image" || r.Commit.Author != "Ada" || r.Build.Reported != "served" || h.Get(2).Build.Reported != "cancelled" {
		t.Errorf("the revision is %+v, and the builds are %+v and %+v", r, r.Build, h.Get(2).Build)
	}
	if got := store.Stacks.Get(v, "shop").Served; !slices.Equal(got, []string{"0123456789", "abcdefabcd"}) {
		t.Errorf("%v have served", got)
	}
	if e := store.Timeline.Get(v, "e"); e.State != stamp(0) {
		t.Errorf("the timeline has %+v", e)
	}
}

func TestARollbackFindsOnlyTheBackupsThatHaveItsData(t *testing.T) {
	migration := deployed(3, 20, "served", fields{"Progress": fields{"Planned": true, "Migrates": true, "Backups": []string{"x", "y"}}})
	backups := []store.Change{
		store.Backups.Create(&cluster.Backup{ID: "x", Service: "shop_db"}), store.Backups.Create(&cluster.Backup{ID: "y", Service: "shop_db"}),
	}
	all, second := map[int]fields{1: nil, 2: nil, 3: nil}, func(progress fields) fields { return deployed(2, 10, "served", fields{"Progress": progress}) }

	for name, c := range map[string]struct {
		old   oldStack
		finds bool
	}{
		"no migration between":        {oldStack{configs: all, deploys: []fields{second(fields{"Planned": true}), migration}}, true},
		"a migration without backups": {oldStack{configs: all, deploys: []fields{second(fields{"Planned": true, "Migrates": true}), migration}}, false},
		"a deploy of 1.2":             {oldStack{configs: all, deploys: []fields{second(nil), migration}}, false},
		"a revision that is gone":     {oldStack{configs: map[int]fields{1: nil, 3: nil}, deploys: []fields{migration}}, false},
	} {
		c.old.others = backups
		r, err := plan.RestorePointsOf(store.History(c.old.converted(t), "shop"), 1)

		if (err == nil) != c.finds {
			t.Errorf("%s: got %+v, %v", name, r, err)
		} else if c.finds && (len(r.RestorePoints) != 1 || r.RestorePoints[0].Service != "shop_db" || len(r.RestorePoints[0].Backups) != 2) {
			t.Errorf("%s: the restore points are %+v", name, r.RestorePoints)
		}
	}
}

func TestTheOutputOfTasksLeavesOldTexts(t *testing.T) {
	const (
		observed = "service shop_web does not serve: 0 of 1 tasks run\nshop_web.1 has ended: unhealthy container"
		undone   = "\nthe stack was rolled back to revision 1"
		stays    = "\nthe stack was not rolled back: no working revision ran before this deploy"
	)
	for _, c := range []struct{ reason, detail, output, line string }{
		{observed, observed, "", observed},
		{observed + "; last check: SECRET\nservice shop_web SECRET" + undone, observed, "SECRET\nservice shop_web SECRET", observed + undone},
		{observed + "\n  | SECRET" + stays, observed + stays, "  | SECRET", observed},
		{"its hook has failed\nSECRET", "its hook has failed", "SECRET", "its hook has failed"},
		{observed + "\nthe rollback to revision 1 failed too: x; last check: SECRET", observed, "", observed},
	} {
		inLine := strings.NewReplacer("\n", "; ").Replace
		text := inLine(c.reason)
		v := oldStack{
			configs: map[int]fields{1: {"label": "failed"}}, deploys: []fields{deployed(1, 0, "failed", fields{"Reason": c.reason})},
			others: []store.Change{
				store.Timeline.Create(&cluster.TimelineEntry{ID: "d", Happening: cluster.Happening{Kind: cluster.HappenedDeploy, Stack: "shop", Detail: text}}),
				store.Timeline.Create(&cluster.TimelineEntry{ID: "p", Happening: cluster.Happening{Condition: "commit", Stack: "shop", Detail: text}}),
				store.Alerts.Create(&cluster.Alert{ID: "a", Problem: cluster.Problem{Kind: "deploy", Stack: "shop", Reason: text}}),
				store.Alerts.Create(&cluster.Alert{ID: "other", Problem: cluster.Problem{Kind: "node-down", Reason: "one; two"}}),
			},
		}.converted(t)

		if f := store.History(v, "shop").Newest().Failure; f.Detail != c.detail || f.Output != c.output {
			t.Errorf("%q has become %q with the output %q", c.reason, f.Detail, f.Output)
		}
		got := []string{store.Timeline.Get(v, "d").Detail, store.Timeline.Get(v, "p").Detail, store.Alerts.Get(v, "a").Reason}
		if !slices.Equal(got, slices.Repeat([]string{inLine(c.line)}, 3)) {
			t.Errorf("%q has become %q", text, got)
		}
		if other := store.Alerts.Get(v, "other").Reason; other != "one; two" {
			t.Errorf("another alert has become %q", other)
		}
	}
}

func TestAReasonThatMayHaveValuesStaysInTheLog(t *testing.T) {
	for name, c := range map[string]struct {
		run   fields
		shown bool
	}{
		"1.2": {fields{"Reason": "invalid: VALUE", "of 1.2": true}, false},
		"1.3": {fields{"Reason": "invalid: VALUE"}, true},
	} {
		h := store.History(oldStack{runs: []fields{ran("a", 0, 0, "failed", c.run)}}.converted(t), "shop")

		if text := revision.ExplainInLine(h, h.Newest()); strings.Contains(text, "VALUE") != c.shown || h.Newest().Failure.Output != "" {
			t.Errorf("%s: %+v", name, h.Newest().Failure)
		}
	}
}

// Each leader is lost after one entry. That also leaves the states that an unfinished conversion by 1.4 has left.
func TestHistoriesAreConvertedBeforeAManagerLeads(t *testing.T) {
	st := oldStack{configs: map[int]fields{1: {"label": "failed"}}}.store(t, formatOf13)
	lostAfterOne := func(ctx context.Context, changes ...store.Change) error {
		err := logTo(st)(ctx, changes...)
		if v := st.View(); v.Format() < formatOf14 && len(store.History(v, "shop")) > 0 {
			t.Error("a manager of 1.3 would see a revision")
		}

		return cmp.Or(err, errs.ErrNotLeader)
	}

	for leaders := 1; ; leaders++ {
		err := Run(t.Context(), st, lostAfterOne, slog.New(slog.DiscardHandler))
		if err == nil {
			break
		}
		if !errors.Is(err, errs.ErrNotLeader) || leaders == 20 {
			t.Fatalf("leader %d: %v", leaders, err)
		}
	}

	v := st.View()
	if v.Format() != formatOf14 || v.Cluster().Converted != formatOf14 {
		t.Errorf("the state has the format %d, and is converted to %d", v.Format(), v.Cluster().Converted)
	}
	if h := store.History(v, "shop"); len(h) != 1 {
		t.Errorf("the history is %v", h)
	}
}
