package stacks

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
)

// record is a copy of a stack that a call or a pass of the loop changes.
type record struct {
	cluster.Stack
	now       time.Time
	v         store.View
	revisions []*cluster.Config // the newest last
	others    []store.Change    // are written with it
}

// newRecord returns the record of a stack, without the deploys of revisions that are gone.
func newRecord(now time.Time, v store.View, name string, revisions []*cluster.Config) *record {
	x := &record{Stack: *cmp.Or(store.Stacks.Get(v, name), &cluster.Stack{Name: name}), now: now.UTC(), v: v, revisions: revisions}
	gone := func(d cluster.Deploy) bool { return !slices.Contains(revisions, store.Configs.Get(v, d.ConfigID)) }
	if gone(x.Last()) {
		x.Open = nil
	} else if x.Open != nil {
		x.Open = new(*x.Open)
	}
	x.Deploys = slices.DeleteFunc(slices.Clone(x.Deploys), gone)
	x.Runs, x.Risks = slices.Clone(x.Runs), slices.Clone(x.Risks)
	return x
}

func (x *record) changes() []store.Change {
	if store.Stacks.Get(x.v, x.Name) == nil {
		return append(x.others, store.Stacks.Create(&x.Stack))
	}
	return append(x.others, store.Stacks.Update(&x.Stack))
}

func (x *record) changed() bool { return !reflect.DeepEqual(&x.Stack, store.Stacks.Get(x.v, x.Name)) }

func (x *record) newest() *cluster.Config { return x.revisions[len(x.revisions)-1] }

func (x *record) deploy() *cluster.Deploy { return &x.Deploys[len(x.Deploys)-1] }

// service returns a service of the stack, or nil if there is none that the client of the open deploy owns.
func (x *record) service(name string) *cluster.Service {
	s := x.v.ServiceByName(name)
	if s == nil || s.Spec.Labels[cluster.LabelStack] != x.Name || s.HookOf != nil || !owns(x.Open.Rights, s.Spec.Labels) {
		return nil
	}
	return s
}

// start adds a deploy of the newest revision, which replaces any earlier deploy of that revision. It carries over what
// the earlier one has recorded about migrations, backups, restores and going back.
func (x *record) start(open *cluster.OpenDeploy) {
	c := x.newest()
	d := cluster.Deploy{Revision: numberOf(c), ConfigID: c.ID, Outcome: cluster.OutcomeDeploying, Started: x.now, Author: open.Client.Name}
	earlier := x.DeployOf(d.Revision)
	d.BackTo, d.Older = earlier.BackTo, earlier.Older
	d.Progress = cluster.DeployProgress{Migrates: earlier.Progress.Migrates, Backups: earlier.Progress.Backups}
	d.Progress.Restores = slices.DeleteFunc(slices.Clone(earlier.Progress.Restores), func(r cluster.DeployRestore) bool { return !r.Ended || r.Err != "" })
	if o := open.Order; o != nil {
		d.BackTo, d.Older = cmp.Or(o.BackTo, d.BackTo), d.Older || o.Older && o.New
	}
	x.Deploys = slices.DeleteFunc(x.Deploys, func(old cluster.Deploy) bool { return old.ConfigID == c.ID })
	for i := range len(x.Deploys) - 1 { // the client of the last one may still read its progress
		p := &x.Deploys[i].Progress
		p.Writes, p.Skipped, p.Removed, p.Warnings = nil, nil, nil, nil
	}
	x.Deploys, x.Open, open.Renewed = append(x.Deploys, d), open, x.now
}

// set sets the outcome of the last deploy.
func (x *record) set(o cluster.Outcome, reason string) {
	d := x.deploy()
	d.Outcome, d.Reason, d.Service, d.TaskID, d.Ended = o, clean(reason), "", "", time.Time{}
	d.RegistryOutage = o == cluster.OutcomeFailed && deploy.IsRegistryOutage(reason)
	if !o.Pending() {
		d.Ended, d.Progress.Waits, x.Open.Order = x.now, "", nil
		x.warnOfConflicts(d)
	}
	if o == cluster.OutcomeServed || o == cluster.OutcomeFailed {
		x.Open = nil
		x.labelRevision(o)
	}
}

// supersede ends the last deploy if it is pending. It keeps a reason only if something was wrong.
func (x *record) supersede() {
	switch d := x.Last(); {
	case !d.Outcome.Pending():
	case x.Open.Blocked != "":
		x.set(cluster.OutcomeFailed, x.Open.Blocked)
	case !x.Open.Renewed.IsZero():
		x.set(cluster.OutcomeSuperseded, "not all services were written")
	case d.Outcome == cluster.OutcomeWatching:
		x.set(cluster.OutcomeSuperseded, "")
	default:
		x.set(cluster.OutcomeSuperseded, d.Reason)
	}
}

// labelRevision sets or removes the label by which clients tell the revisions that served from the others.
func (x *record) labelRevision(o cluster.Outcome) {
	c := *store.Configs.Get(x.v, x.Last().ConfigID)
	if cluster.RevisionOutcome(c.Spec.Labels) == o {
		return
	}
	c.Spec = new(*c.Spec)
	c.Spec.Labels = maps.Clone(c.Spec.Labels)
	cluster.SetRevisionOutcome(c.Spec.Labels, o)
	x.others = append(x.others, store.Configs.Update(&c))
}

func clean(reason string) string { return sanitize.Shorten(sanitize.Text(reason), 4000) }

func sameJSON(a, b any) bool {
	x, errA := json.Marshal(a)
	y, errB := json.Marshal(b)
	return errA == nil && errB == nil && bytes.Equal(x, y)
}
