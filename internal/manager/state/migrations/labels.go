package migrations

import (
	"bytes"
	"encoding/json"
	"maps"
	"reflect"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/cronspec"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// convertLabels gives renamed labels their new names in services, in the records of stacks and in revisions. No task is
// replaced, since these labels are not part of a task's template.
func convertLabels(v store.View) ([]store.Change, error) {
	var changes []store.Change

	for _, old := range v.Services() {
		if s := serviceWithNewLabels(old); s != old {
			changes = append(changes, store.Services.Update(s))
		}
	}

	for _, old := range store.Stacks.List(v) {
		if open := deployWithNewLabels(old.Open); open != old.Open {
			s := *old
			s.Open = open
			changes = append(changes, store.Stacks.Update(&s))
		}
	}

	for _, old := range store.Configs.List(v) {
		if old.Spec.Labels[labels.StackRevision] == "" {
			continue
		}
		if data := revisionWithNewLabels(old.Spec.Data); !bytes.Equal(data, old.Spec.Data) {
			c, spec := *old, *old.Spec
			spec.Data = data
			c.Spec = &spec
			changes = append(changes, store.Configs.Update(&c))
		}
	}

	return changes, nil
}

// convertTaskSpecs moves tasks to the version of their service's spec that convertLabels has written, so that they stay
// the tasks of the current spec. The store then drops the version with the old labels. Versions that differ in more than
// that stay until their tasks are gone: nothing reads these labels there.
func convertTaskSpecs(v store.View) ([]store.Change, error) {
	var changes []store.Change

	for _, s := range v.Services() {
		converted := map[uint64]bool{}
		for _, old := range v.TasksOf(s.ID) {
			moves, known := converted[old.SpecVersion]
			if !known {
				moves = convertsTo(v.SpecOf(s.ID, old.SpecVersion), s.Spec)
				converted[old.SpecVersion] = moves
			}

			if moves {
				t := *old
				t.SpecVersion = s.SpecVersion
				changes = append(changes, store.UpdateTask(&t))
			}
		}
	}

	return changes, nil
}

// convertsTo reports whether a version has renamed labels, and equals spec with their new names.
func convertsTo(version *cluster.ServiceSpecVersion, spec *swarm.ServiceSpec) bool {
	if version == nil {
		return false
	}

	converted := specWithNewLabels(version.Spec)

	return converted != version.Spec && reflect.DeepEqual(converted, spec)
}

// The functions below return their argument if it has no renamed label.

func serviceWithNewLabels(old *cluster.Service) *cluster.Service {
	s := *old
	s.Spec = specWithNewLabels(old.Spec)
	s.Previous = specWithNewLabels(old.Previous)

	if old.Hook.Before() {
		if next := specWithNewLabels(old.Hook.Next); next != old.Hook.Next {
			hook := *old.Hook
			hook.Next = next
			s.Hook = &hook
		}
	}

	if s.Spec == old.Spec && s.Previous == old.Previous && s.Hook == old.Hook {
		return old
	}

	return &s
}

func deployWithNewLabels(old *cluster.OpenDeploy) *cluster.OpenDeploy {
	if old == nil {
		return nil
	}

	open, changed := *old, false
	open.Before = maps.Clone(old.Before)
	for name, former := range old.Before {
		if spec := specWithNewLabels(former.Spec); spec != former.Spec {
			former.Spec = spec
			open.Before[name] = former
			changed = true
		}
	}

	if old.Order != nil && old.Order.Edit != nil && hasRenamed(old.Order.Edit.Spec.Labels) {
		order, edit := *old.Order, *old.Order.Edit
		edit.Spec.Labels = newLabels(edit.Spec.Labels)
		order.Edit = &edit
		open.Order = &order
		changed = true
	}

	if !changed {
		return old
	}

	return &open
}

func specWithNewLabels(old *swarm.ServiceSpec) *swarm.ServiceSpec {
	if old == nil || !hasRenamed(old.Labels) {
		return old
	}

	spec := *old
	spec.Labels = newLabels(old.Labels)

	return &spec
}

// revisionWithNewLabels converts the services and the Compose files in the JSON of a deploy.Revision, and keeps all its
// other fields.
func revisionWithNewLabels(data []byte) []byte {
	if !bytes.Contains(data, []byte(labels.OldScheduleZone)) && !bytes.Contains(data, []byte(labels.OldBackupPause)) {
		return data
	}

	names := strings.NewReplacer(labels.OldScheduleZone, labels.Timezone, labels.OldBackupPause, labels.BackupFreezeLimit)
	data = editJSON(data, []string{"Stack", "Services", eachElement, "Spec", "Labels"}, newLabels)
	data = editJSON(data, []string{"File"}, names.Replace)

	return editJSON(data, []string{"Texts", eachElement, "Content"}, names.Replace)
}

// eachElement stands for all elements of a list in the path of editJSON.
const eachElement = "[]"

// editJSON applies edit to the values at a path of fields. It returns data itself if there is no such value of the type
// T, or if edit changes none.
func editJSON[T any](data json.RawMessage, path []string, edit func(T) T) json.RawMessage {
	var edited any

	switch {
	case len(path) == 0:
		var old T
		if json.Unmarshal(data, &old) != nil {
			return data
		}
		if edited = edit(old); reflect.DeepEqual(edited, old) {
			return data
		}

	case path[0] == eachElement:
		var list []json.RawMessage
		if json.Unmarshal(data, &list) != nil {
			return data
		}
		changed := false
		for i, old := range list {
			list[i] = editJSON(old, path[1:], edit)
			changed = changed || !bytes.Equal(list[i], old)
		}
		if !changed {
			return data
		}
		edited = list

	default:
		var object map[string]json.RawMessage
		if json.Unmarshal(data, &object) != nil {
			return data
		}
		field := editJSON(object[path[0]], path[1:], edit)
		if bytes.Equal(field, object[path[0]]) {
			return data
		}
		object[path[0]] = field
		edited = object
	}

	out, err := json.Marshal(edited)
	if err != nil {
		return data // it was made from parsed JSON
	}

	return out
}

func hasRenamed(all map[string]string) bool {
	_, zone := all[labels.OldScheduleZone]
	_, pause := all[labels.OldBackupPause]
	return zone || pause
}

// newLabels returns labels with the same effect as old, without renamed ones.
func newLabels(old map[string]string) map[string]string {
	all := maps.Clone(old)
	delete(all, labels.OldBackupPause)
	delete(all, labels.OldScheduleZone)

	if pause := old[labels.OldBackupPause]; pause != "" && old[labels.BackupFreezeLimit] == "" {
		all[labels.BackupFreezeLimit] = pause
	}

	zone := old[labels.OldScheduleZone]
	if zone == "" || old[labels.Schedule] == "" || old[labels.Timezone] != "" {
		return all
	}
	all[labels.Timezone] = zone

	// Unlike the old label, the new one also applies to these two, which were in UTC unless they named a zone.
	if backup := old[labels.Backup]; backup != "" {
		all[labels.Backup] = cronspec.InZone(backup, "UTC")
	}
	if window := strings.Fields(old[labels.FollowWindow]); len(window) == 1 {
		all[labels.FollowWindow] = window[0] + " UTC"
	}

	return all
}
