package migrations

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// convertStackRecords adds to the records of stacks what 1.2 did not store in them.
func convertStackRecords(v store.View) ([]store.Change, error) {
	var changes []store.Change
	for _, old := range store.Stacks.List(v) {
		// Only an admin can set the values of a stack that is not sealed.
		writer := ""
		if old.Seal != nil {
			writer = cluster.UnknownWriter
		}

		s := *old
		s.Values = withWriters(old.Values, writer)
		s.PreviewValues = withWriters(old.PreviewValues, writer)
		s.Deploys = deploysWithCommits(v, old)
		s.Open = openWithClient(old)
		s.Follow = followWithSeeds(v, old)

		if !reflect.DeepEqual(&s, old) {
			changes = append(changes, store.Stacks.Update(&s))
		}
	}

	return changes, nil
}

// withWriters returns values with client as the writer of each variable that has none for its present value.
func withWriters(values cluster.StackValues, client string) cluster.StackValues {
	missing := map[string]cluster.VariableWriter{}
	for name, value := range values.AllVariables() {
		if sum := cluster.VariableSum(value); values.Writers[name].Sum != sum {
			missing[name] = cluster.VariableWriter{Client: client, Sum: sum}
		}
	}

	if len(missing) > 0 {
		values.Writers = maps.Collect(maps.All(values.Writers)) // a clone that is never nil
		maps.Copy(values.Writers, missing)
	}

	return values
}

// deploysWithCommits returns the deploys of a stack, each with the commit of the run that has made it. 1.2 stored that
// only in the run. It did not record migrations either, so each of its commits counts as one.
func deploysWithCommits(v store.View, s *cluster.Stack) json.RawMessage {
	runs := decoded[[]formerRun](s.Runs)

	return editJSON(s.Deploys, []string{eachElement}, func(data json.RawMessage) json.RawMessage {
		d := decoded[formerDeploy](data)
		if d.Commit != "" {
			return data
		}

		for _, r := range runs {
			if hasMade(v, r, d) {
				d.Commit = r.Commit
			}
		}
		if d.Commit == "" {
			return data
		}

		data = withField(data, "Commit", d.Commit)
		if !d.Progress.Planned && d.Outcome != outcomeSuperseded {
			data = withField(data, "Progress", withField(fieldOf(data, "Progress"), "Migrates", true))
		}

		return data
	})
}

// hasMade reports whether a run has made the revision of a deploy. The number alone does not tell, since the revisions
// of a stack that was removed begin at 1 again.
func hasMade(v store.View, r formerRun, d formerDeploy) bool {
	revision := store.Configs.Get(v, d.ConfigID)
	if revision == nil || r.Revision != d.Revision {
		return false
	}

	return r.Ended.IsZero() || !revision.CreatedAt.After(r.Ended)
}

// openWithClient returns the open deploy of a stack, or nil. A leader of 1.2 recorded the rights of its client but no
// Client, which would give the rollback all rights. It also kept the order of an earlier deploy, which it did not know.
func openWithClient(s *cluster.Stack) json.RawMessage {
	open := decoded[struct {
		Rights *cluster.ClientRights
		Client cluster.Submitter
		Order  *struct{ Started time.Time }
	}](s.Open)

	data := s.Open
	if open.Rights != nil && open.Client.Rights == nil {
		data = withField(data, "Client", cluster.Submitter{Name: cluster.UnknownWriter, Rights: open.Rights})
	}

	var last formerDeploy
	if deploys := decoded[[]formerDeploy](s.Deploys); len(deploys) > 0 {
		last = deploys[len(deploys)-1]
	}
	if open.Order != nil && !open.Order.Started.Equal(last.Started) {
		data = withField(data, "Order", nil)
	}

	return data
}

// followWithSeeds returns the git source of a stack, or nil. With a source that 1.2 has set, commits could change the
// files that had filled a volume. These seeds are accepted, since every further commit would be refused otherwise.
func followWithSeeds(v store.View, s *cluster.Stack) *cluster.StackFollow {
	if s.Follow == nil || s.Follow.HoldsAll {
		return s.Follow
	}

	f := *s.Follow
	f.AcceptedSeeds = seededPaths(v, s.Name)
	f.HoldsAll = len(f.AcceptedSeeds) == 0 // a leader of 1.3 knows no accepted seeds, and would refuse the commits

	return &f
}

// seededPaths returns the paths of the project that have filled the volumes of a stack or of its previews, sorted.
func seededPaths(v store.View, stack string) (paths []string) {
	previews := store.Previews(v)
	for _, s := range v.Services() {
		if name := s.Spec.Labels[cluster.LabelStack]; name != stack && previews.Of[name] != stack {
			continue
		}

		for _, m := range cluster.MountsOf(s.Spec) {
			if m.VolumeOptions != nil && len(cluster.MountedImages([]mount.Mount{m})) > 0 {
				paths = append(paths, m.VolumeOptions.Labels[cluster.LabelFolder])
			}
		}
	}

	slices.Sort(paths)
	return slices.Compact(paths)
}
