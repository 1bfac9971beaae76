package migrations

import (
	"encoding/json"
	"regexp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// convertStackRevisions adds to the revisions of stacks what releases before 1.3 did not store in them.
func convertStackRevisions(v store.View) ([]store.Change, error) {
	var revisions []deploy.Revision
	hasUploads := map[string]bool{} // by stack
	for _, c := range store.Configs.List(v) {
		r, err := deploy.ParseRevision(swarm.Config{ID: c.ID, Spec: *c.Spec})
		if err != nil {
			continue // it is another config
		}

		revisions = append(revisions, r)
		for _, s := range r.Stack.Services {
			hasUploads[r.Stack.Name] = hasUploads[r.Stack.Name] || mountsUploads(&s.Spec)
		}
	}

	var changes []store.Change
	for _, r := range revisions {
		changed := addUnset(v, &r)
		// Uploads belonged to root then. A stack that has some keeps that choice, since other owners would replace its
		// tasks, and might keep them from writing. Any other stack gets the default.
		if !hasUploads[r.Stack.Name] {
			changed = keepOwners(&r) || changed
		}
		if !changed {
			continue
		}

		data, err := json.Marshal(r)
		if err != nil {
			return nil, err
		}
		c := *store.Configs.Get(v, r.ID)
		c.Spec = new(*c.Spec)
		c.Spec.Data = data
		changes = append(changes, store.Configs.Update(&c))
	}

	return changes, nil
}

// mountsUploads reports whether a service mounts files of its project, or a volume that they have filled.
func mountsUploads(spec *swarm.ServiceSpec) bool {
	return slices.ContainsFunc(cluster.MountedImages(cluster.MountsOf(spec)), cluster.IsFiles)
}

// keepOwners sets OwnersKept in the services of a revision, and reports whether one lacked it.
func keepOwners(r *deploy.Revision) (changed bool) {
	for i, s := range r.Stack.Services {
		changed = changed || !s.OwnersKept
		r.Stack.Services[i].OwnersKept = true
	}
	return changed
}

// variableWithoutDefault matches $NAME and ${NAME}, and also the escape $$ so that no name is found behind it.
var variableWithoutDefault = regexp.MustCompile(`\$(?:\$|([a-zA-Z_]\w*)|\{([a-zA-Z_]\w*)\})`)

// addUnset gives a revision without Unset the variables that may have been blank in it: those that its files use without
// a default, and that the stack does not store. A commit is then not held for them. It reports whether there are any.
func addUnset(v store.View, r *deploy.Revision) (changed bool) {
	if len(r.Unset) > 0 {
		return false
	}

	var stored map[string]string
	if s := store.Stacks.Get(v, r.Stack.Name); s != nil {
		stored = s.Values.AllVariables()
	}

	for _, text := range r.Texts {
		for _, match := range variableWithoutDefault.FindAllStringSubmatch(text.Content, -1) {
			name := match[1] + match[2]
			if _, isStored := stored[name]; name != "" && !isStored {
				r.Unset = append(r.Unset, name)
			}
		}
	}
	slices.Sort(r.Unset)
	r.Unset = slices.Compact(r.Unset)

	return len(r.Unset) > 0
}
