package copies

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/api/stackcopy"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
)

// temporary says why the leader itself submits an isolated copy. It is zero for the submission of a client.
type temporary struct {
	cluster.TemporaryCopy
	// cleans and nodes are those of cluster.DataCopy.
	cleans bool
	nodes  map[string]string
	// memory replaces that of the seal unless it is 0.
	memory int64
}

// closedCopy plans a new stack that runs the code and values of a source under a closed seal.
func (d *draft) closedCopy(l *revisions.Ledger, from *source) error {
	record := closedRecord(l, from, d.temporary)
	if err := record.Seal.Validate(d.Stack); err != nil {
		return err
	}
	l.Stack.Seal, l.Stack.Values = record.Seal, record.Values
	d.closed, d.Closed = record, true

	// A cleaning job is written for the present schema, and other code may not start on data that is older than it.
	at := l.Now
	if until := d.Body.Time; !until.IsZero() && (d.temporary.Check || len(cleanersOf(from.Ledger)) == 0) {
		at = lastBackupTime(l.View, from.Stack.Name, until)
	}
	stored, err := from.contentAt(at)
	if err != nil {
		return err
	}

	content := revision.Content{Texts: stored.Texts, Commit: stored.Commit}
	if content.Stack, d.Notes, err = closedStack(from, stored.Stack, d.Stack); err != nil {
		return err
	}
	if len(content.Stack.Services) == 0 {
		return errs.Conflictf("no service of %s can run in an isolated copy: %s",
			from.Stack.Name, strings.Join(d.Notes, "; "))
	}

	data, err := d.planData(from, content.Stack.Specs())
	if err != nil {
		return err
	}

	switch {
	case d.temporary.Check:
		err = reduceToCheck(from, content.Stack, data, d.Notes)
	case d.temporary.For != "":
		err = reduceToPrepare(from, content.Stack, data, d.temporary.cleans)
	}
	if err != nil {
		return err
	}

	return d.take(from, content)
}

// closedRecord returns the seal and the values for an isolated copy of a source.
func closedRecord(l *revisions.Ledger, from *source, t temporary) *cluster.Stack {
	limits, running := cmp.Or(from.Stack.Seal, seal.Default(l.View)), from.Stack.Running
	record := &cluster.Stack{
		Seal: &cluster.Seal{
			SealLists: cluster.SealLists{Registries: limits.Registries, Images: limits.Images},
			Memory:    cmp.Or(t.memory, limits.Memory), NanoCPUs: limits.NanoCPUs, Since: l.Now, ClosedCopy: true,
		},
		Values: cluster.StackValues{Variables: running.AllVariables(), Secrets: map[string][]byte{}, Writers: maps.Clone(from.Stack.Values.Writers)},
	}

	for key, secret := range running.Secrets {
		record.Values.Secrets[key] = secret.Data
	}
	if t.For != "" {
		record.Temporary = &t.TemporaryCopy
	}

	return record
}

// lastBackupTime returns the start of the newest backup of a stack up to a time, or that time if there is none.
func lastBackupTime(v store.View, stack string, until time.Time) (last time.Time) {
	for _, b := range store.Backups.List(v) {
		if b.Stored() && b.Labels[cluster.LabelStack] == stack && b.Started.After(last) && !b.Started.After(until) {
			last = b.Started
		}
	}

	return cmp.Or(last, until)
}

// closedStack returns a stored stack of a source as that of an isolated copy, with notes about what it lacks.
func closedStack(from *source, stored *compose.Stack, name string) (*compose.Stack, []string, error) {
	stack, notes := runnableWhenClosed(from, stored)

	return stack, notes, stackcopy.Renaming{To: name, Sealed: true, Files: from.files}.Apply(stack)
}

// runnableWhenClosed is closedStack with the names of the source.
func runnableWhenClosed(from *source, stored *compose.Stack) (_ *compose.Stack, notes []string) {
	stack := stackcopy.Clone(stored)
	plan.KeepPaths(stack.Specs(), from.Stack)

	dataOf := func(kind skepapi.ObjectKind, name string) []byte {
		for _, p := range stack.Secrets {
			if secret, runs := from.Stack.Running.Secrets[p.Key]; runs && kind == skepapi.KindSecret && p.Name == name {
				return secret.Data
			}
		}
		return from.payload(kind, name)
	}
	notes = stackcopy.Isolate(stack, func(kind skepapi.ObjectKind, name string) bool { return len(dataOf(kind, name)) > 0 })

	for kind, all := range map[skepapi.ObjectKind][]compose.Payload{skepapi.KindSecret: stack.Secrets, skepapi.KindConfig: stack.Configs} {
		for i := range all {
			all[i].Data = dataOf(kind, all[i].Name)
		}
	}

	for i := range stack.Services {
		s := &stack.Services[i]
		stackcopy.SetReplicas(s, replicasOfCopy(from.View, from.View.ServiceByName(s.Spec.Name)))
		if live := from.have.Service(s.Spec.Name); live != nil {
			stackcopy.LoadDumpsLike(s, &live.Spec)
		}
	}
	stackcopy.Close(stack)
	stackcopy.DropMigrations(stack, func(name string) bool {
		live := from.have.Service(name)
		return live == nil || from.have.Ended[live.ID]
	})
	stackcopy.DropIdleDependencies(stack)

	return stack, notes
}

// replicasOfCopy returns the fewest replicas with which a copy has all data of a service, which may be nil.
func replicasOfCopy(v store.View, s *cluster.Service) uint64 {
	if s == nil {
		return 1
	}
	if r := s.Spec.Mode.Replicated; r != nil && r.Replicas != nil && *r.Replicas == 0 {
		return 0
	}

	return uint64(slices.Max(volumes.DataSlots(v, s)))
}

// reduceToCheck leaves running the services of an isolated copy that get a backup, and those that they depend on.
func reduceToCheck(from *source, stack *compose.Stack, data *volumes.CopyPlan, notes []string) error {
	isChecked := func(s *compose.Service) bool {
		live := from.View.ServiceByName(compose.ServiceName(from.Stack.Name, s.Name))
		getsBackup := func(p volumes.VolumePair) bool { return slot.SlotWith(from.View, live, p.Source.Name) > 0 }
		wanted := live != nil && wantsCheck(from.View, live)

		return stackcopy.Runs(s) && wanted && slices.ContainsFunc(data.Pairs, getsBackup)
	}
	if !slices.ContainsFunc(stack.Services, func(s compose.Service) bool { return isChecked(&s) }) {
		reason := "no service of " + from.Stack.Name + " that has a backup can run in an isolated copy"
		return errs.Conflictf("%s", strings.Join(append([]string{reason}, notes...), "; "))
	}

	stackcopy.Reduce(stack, isChecked)

	return nil
}

// reduceToPrepare leaves running the databases of an isolated copy and what its cleaning jobs depend on, and adds these jobs.
func reduceToPrepare(from *source, stack *compose.Stack, data *volumes.CopyPlan, cleans bool) error {
	cleaners := map[int]*cluster.Service{}
	awaited := map[string]bool{}

	for _, live := range cleanersOf(from.Ledger) {
		if !cleans {
			break
		}

		at := slices.IndexFunc(stack.Services, func(s compose.Service) bool { return compose.ServiceName(from.Stack.Name, s.Name) == live.Spec.Name })
		if at < 0 {
			return errs.Conflictf("the service %s, which cleans the data, cannot run in an isolated copy", live.Spec.Name)
		}

		// Its label would be that of the new version, and its image that of the old one.
		writesIt := func(w cluster.ServiceWrite) bool { return w.Name == live.Spec.Name }
		if r := from.History.Current(); r.Phase.UnderWay() && slices.ContainsFunc(r.Writes, writesIt) {
			return errs.Conflictf("the service %s, which cleans the data, is being deployed: try again when that has ended", live.Spec.Name)
		}

		cleaners[at] = live
		for _, a := range stack.Services[at].After {
			awaited[a.Service] = true
		}
	}

	stackcopy.Reduce(stack, func(s *compose.Service) bool {
		loadsDump := slices.ContainsFunc(data.Pairs, func(p volumes.VolumePair) bool { return p.Service == s.Spec.Name && p.IsDump() })
		isDatabase := len(from.have.Databases(compose.ServiceName(from.Stack.Name, s.Name))) > 0 && !s.Built

		return loadsDump || cleans && (isDatabase || awaited[s.Name])
	})

	for _, at := range slices.Sorted(maps.Keys(cleaners)) {
		place := references.Place{Field: references.ServiceLabels, Key: labels.HookPostCopy}
		_, hasValues := references.MasksOf(cleaners[at].Spec.Labels)[place.String()]
		stackcopy.AddCleaning(stack, at, cleaners[at].Options().HookPostCopy, hasValues)
	}

	return nil
}
