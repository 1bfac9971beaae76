package migrations

import (
	"maps"
	"regexp"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
)

// addMasks gives the services of stacks the label labels.StackReferences, so that the role read no longer gets their
// values. The label is no part of a task's template, so this replaces no task and runs no job.
func addMasks(stacks []*keptStack) (todo reconcile.Todo) {
	for _, k := range stacks {
		for _, old := range k.services() {
			if s := k.serviceWithMasks(old); s != old {
				todo.Add(store.Services.Update(s))
				continue
			}

			for _, change := range k.maskedTaskChanges(old) {
				todo.Add(change)
			}
		}
	}

	return todo
}

// serviceWithMasks returns a service with masks in all its specs, or old if it needs none.
func (k *keptStack) serviceWithMasks(old *cluster.Service) *cluster.Service {
	s := *old
	s.Spec, s.Previous = k.withMasks(old.Spec), k.withMasks(old.Previous)

	if old.Hook.Before() {
		if next := k.withMasks(old.Hook.Next); next != old.Hook.Next {
			s.Hook = new(*old.Hook)
			s.Hook.Next = next
		}
	}

	if s.Spec == old.Spec && s.Previous == old.Previous && s.Hook == old.Hook {
		return old
	}

	return &s
}

// withMasks returns a spec with the masks of the contents that fit its texts. It returns spec itself if there are none, if
// it has some already, or if it is nil.
func (k *keptStack) withMasks(spec *swarm.ServiceSpec) *swarm.ServiceSpec {
	if spec == nil || spec.Labels[labels.StackReferences] != "" {
		return spec
	}

	masks, texts := references.Masks{}, references.Texts(*spec)
	for _, c := range k.contents {
		s := c.Service(spec.Name)
		if s == nil || !k.hasWholeAuthor(c) {
			continue
		}

		candidates, deployed := references.MasksOf(s.Spec.Labels), references.Texts(s.Spec)
		for at, text := range texts {
			if mask, found := candidates[at.String()]; found && fitsMask(text, mask) {
				masks[at.String()] = mask
			} else if deployed[at] == text { // the files have had this text since, without a variable
				delete(masks, at.String())
			}
		}
	}
	if len(masks) == 0 {
		return spec
	}

	out := *spec
	out.Labels = maps.Collect(maps.All(spec.Labels))
	out.Labels[labels.StackReferences] = masks.Label()

	return &out
}

var maskedVariable = regexp.MustCompile(`\$\{\w+\}`)

// fitsMask reports whether some values in place of the variables of a mask yield a text.
func fitsMask(text, mask string) bool {
	literals := maskedVariable.Split(mask, -1)
	for i := range literals {
		literals[i] = regexp.QuoteMeta(literals[i])
	}

	fits, _ := regexp.MatchString("(?s)^"+strings.Join(literals, ".*")+"$", text) // an invalid pattern fits nothing
	return fits
}

// maskedTaskChanges moves tasks to the version of their service's spec that has only gained masks, since a task is shown
// with the labels of its version.
func (k *keptStack) maskedTaskChanges(s *cluster.Service) (changes []store.Change) {
	targets := map[uint64]uint64{}

	for _, old := range k.v.TasksOf(s.ID) {
		target, known := targets[old.SpecVersion]
		if !known {
			target = k.maskedVersion(s, old.SpecVersion)
			targets[old.SpecVersion] = target
		}

		if target != 0 {
			t := *old
			t.SpecVersion = target
			changes = append(changes, store.UpdateTask(&t))
		}
	}

	return changes
}

// maskedVersion returns the current version of a service's spec if another one equals it but for the masks, or else 0.
func (k *keptStack) maskedVersion(s *cluster.Service, number uint64) uint64 {
	version := k.v.SpecOf(s.ID, number)
	if version == nil {
		return 0
	}

	if masked := k.withMasks(version.Spec); masked != version.Spec && store.Equal(masked, s.Spec) {
		return s.SpecVersion
	}

	return 0
}
