package revisions

import (
	"bytes"
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
)

// maxNamedValues limits cluster.Revision.Values.
const maxNamedValues = 50

// bind chooses the values of a draft. A deploy gets the stored ones, and a change of values those of them that need no
// deploy. Other revisions keep those that run, except the rollback of a deploy that had only new values.
func (d *Draft) bind(stored cluster.StackValues) (err error) {
	l := d.Ledger
	order, running := d.Revision.Order, l.Stack.Running
	order.Values = running
	if d.revertsValues {
		order.Values = l.Stack.Replaced
	}

	takesContent := d.Body.From != "" && d.Revision.Cause != cluster.ByRestart
	deploys := (d.Body.Content != nil || takesContent) && d.Body.Edit == nil && d.Rights.HasStack(d.Stack)
	if !deploys && !order.OnlyValues {
		return nil
	}

	if d.Body.DryRun {
		if stored, err = d.Body.Values.Apply(stored); err != nil {
			return err
		}
	}

	order.Values = cluster.BoundValues{Variables: stored.Variables, HostName: stored.Site.HostName}
	if order.OnlyValues {
		order.Values = bindable(revision.UsageOf(d.Content.Stack), stored, running)
	}
	order.Values.Secrets, err = bindSecrets(d.Content.Stack, stored, running, l.View.Cluster().ID)

	// Only the files know what takes the place of a secret that is no longer stored.
	for key, secret := range running.Secrets {
		if _, stays := order.Values.Secrets[key]; !stays && order.OnlyValues {
			order.Values.Secrets[key] = secret
		}
	}

	return err
}

// bindable returns the variables that run, with those changes of the stored ones that need no deploy.
func bindable(usage revision.Usage, stored cluster.StackValues, running cluster.BoundValues) cluster.BoundValues {
	next := cluster.BoundValues{Variables: maps.Collect(maps.All(running.Variables)), HostName: running.HostName}

	maps.DeleteFunc(next.Variables, func(name, _ string) bool {
		_, stays := stored.Variables[name]
		return !stays && usage.CanBind(name, "")
	})
	for name, value := range stored.Variables {
		if usage.CanBind(name, value) {
			next.Variables[name] = value
		}
	}
	if usage.CanBind(cluster.HostVariable, stored.Site.HostName) {
		next.HostName = stored.Site.HostName
	}

	return next
}

// bindSecrets returns the stored secrets that replace those of a stack.
func bindSecrets(stack *compose.Stack, stored cluster.StackValues, running cluster.BoundValues, swarmID string) (map[string]cluster.BoundSecret, error) {
	all := map[string]cluster.BoundSecret{}

	for _, p := range stack.Secrets {
		data, isStored := stored.Secrets[p.Key]
		if _, done := all[p.Key]; !isStored || done { // each key costs one checksum, however often a content has it
			continue
		}

		secret := running.Secrets[p.Key]
		if !bytes.Equal(secret.Data, data) {
			sum, err := revision.SecretSum(data, revision.PlainName(&p), swarmID)
			if err != nil {
				return nil, err
			}
			secret = cluster.BoundSecret{Data: data, Sum: sum}
		}
		all[p.Key] = secret
	}

	return all, nil
}

// changedValues returns the sorted names of the variables and secrets that differ, as far as a stack uses them.
func changedValues(stack *compose.Stack, before, after cluster.BoundValues) []string {
	usage := revision.UsageOf(stack)

	names := slices.DeleteFunc(differing(before.AllVariables(), after.AllVariables()), func(name string) bool { return !usage.Uses(name) })
	names = append(names, differing(secretTexts(before), secretTexts(after))...)
	slices.Sort(names)
	names = slices.Compact(names)

	return names[:min(len(names), maxNamedValues)]
}

// differing returns the sorted keys whose values differ, or that only one of the maps has.
func differing(a, b map[string]string) (keys []string) {
	all := maps.Collect(maps.All(a))
	maps.Copy(all, b)

	for _, key := range slices.Sorted(maps.Keys(all)) {
		x, inA := a[key]
		y, inB := b[key]
		if x != y || inA != inB {
			keys = append(keys, key)
		}
	}

	return keys
}

func secretTexts(values cluster.BoundValues) map[string]string {
	texts := map[string]string{}
	for key, secret := range values.Secrets {
		texts[key] = string(secret.Data)
	}

	return texts
}

// runValues makes the values of a revision those of its stack.
func (l *Ledger) runValues(r *cluster.Revision) {
	if r.Order.FormerValues == nil {
		r.Order.FormerValues = new(l.Stack.Running)
	}

	l.Stack.Running = r.Order.Values
}

// shareValues gives the blocked revision the values that r changes, so that it does not bring the former ones back.
func (l *Ledger) shareValues(r *cluster.Revision) {
	held := l.History.Find(func(x *cluster.Revision) bool { return x.Phase == cluster.Blocked })
	if held.Number == 0 {
		return
	}

	values, next := &l.Edit(held.Number).Order.Values, r.Order.Values
	values.Variables = maps.Collect(maps.All(values.Variables))
	for _, name := range differing(l.Stack.Running.Variables, next.Variables) {
		delete(values.Variables, name)
		if value, stays := next.Variables[name]; stays {
			values.Variables[name] = value
		}
	}

	values.Secrets = maps.Collect(maps.All(values.Secrets))
	maps.Copy(values.Secrets, next.Secrets)
}
