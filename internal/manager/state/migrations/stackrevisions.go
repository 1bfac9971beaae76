package migrations

import (
	"bytes"
	"encoding/json"
	"regexp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// convertStackRevisions adds to the revisions of stacks what releases before 1.3 did not store in them.
func convertStackRevisions(v store.View) ([]store.Change, error) {
	var contents []revision.Content
	hasUploads := map[string]bool{} // by stack
	for _, c := range store.Configs.List(v) {
		content, err := revision.Parse(swarm.Config{ID: c.ID, Spec: *c.Spec})
		if err != nil {
			continue // it is another config
		}

		contents = append(contents, content)
		for _, s := range content.Stack.Services {
			hasUploads[content.Stack.Name] = hasUploads[content.Stack.Name] || mountsUploads(&s.Spec)
		}
	}

	var changes []store.Change
	for _, content := range contents {
		c := *store.Configs.Get(v, content.ID)
		data := json.RawMessage(c.Spec.Data)
		if unset := missingUnset(v, content); len(unset) > 0 {
			data = withField(data, "Unset", unset)
		}
		// Uploads belonged to root then. A stack that has some keeps that choice, since other owners would replace its
		// tasks, and might keep them from writing. Any other stack gets the default.
		if !hasUploads[content.Stack.Name] {
			data = editJSON(data, []string{"Stack", "Services", eachElement}, withOwnersKept)
		}
		if bytes.Equal(data, c.Spec.Data) {
			continue
		}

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

// withOwnersKept sets OwnersKept in a service of a revision.
func withOwnersKept(service json.RawMessage) json.RawMessage {
	if decoded[bool](fieldOf(service, "OwnersKept")) {
		return service
	}

	return withField(service, "OwnersKept", true)
}

// variableWithoutDefault matches $NAME and ${NAME}, and also the escape $$ so that no name is found behind it.
var variableWithoutDefault = regexp.MustCompile(`\$(?:\$|([a-zA-Z_]\w*)|\{([a-zA-Z_]\w*)\})`)

// missingUnset returns, for a revision without Unset, the variables that may have been blank in it: those that its files
// use without a default, and that the stack does not store. A commit is then not held for them.
func missingUnset(v store.View, c revision.Content) (unset []string) {
	if len(c.Unset) > 0 {
		return nil
	}

	var stored map[string]string
	if s := store.Stacks.Get(v, c.Stack.Name); s != nil {
		stored = s.Values.AllVariables()
	}

	for _, text := range c.Texts {
		for _, match := range variableWithoutDefault.FindAllStringSubmatch(text.Content, -1) {
			name := match[1] + match[2]
			if _, isStored := stored[name]; name != "" && !isStored {
				unset = append(unset, name)
			}
		}
	}
	slices.Sort(unset)

	return slices.Compact(unset)
}
