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
		if open := deployWithNewLabels(old.Open); !bytes.Equal(open, old.Open) {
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

func deployWithNewLabels(open json.RawMessage) json.RawMessage {
	specLabels := func(of json.RawMessage) json.RawMessage { return editJSON(of, []string{"Spec", "Labels"}, newLabels) }

	open = editJSON(open, []string{"Before"}, func(old map[string]json.RawMessage) map[string]json.RawMessage {
		before := maps.Clone(old)
		for name, service := range old {
			before[name] = specLabels(service)
		}
		return before
	})

	return editJSON(open, []string{"Order", "Edit"}, specLabels)
}

func specWithNewLabels(old *swarm.ServiceSpec) *swarm.ServiceSpec {
	if old == nil || !hasRenamed(old.Labels) {
		return old
	}

	spec := *old
	spec.Labels = newLabels(old.Labels)

	return &spec
}

// revisionWithNewLabels converts the services and the Compose files in the JSON of a revision, and keeps all its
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
