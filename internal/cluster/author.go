package cluster

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// Scoped reports whether the rights are limited to a part of the swarm.
func (r *ClientRights) Scoped() bool { return len(r.Stacks)+len(r.Labels) > 0 }

// Owns reports whether an object with these labels is in the part of the swarm that the rights are for. r is nil
// for all rights.
func (r *ClientRights) Owns(object map[string]string) bool {
	return r == nil || !r.Scoped() || len(r.Selected(object)) > 0
}

// Selected returns the labels by which an object is in the part of the swarm that the rights are for.
func (r *ClientRights) Selected(objectLabels map[string]string) (selected map[string]string) {
	add := func(key, value string) {
		if has, found := objectLabels[key]; found && has == value {
			if selected == nil {
				selected = map[string]string{}
			}
			selected[key] = value
		}
	}
	for _, stack := range r.Stacks {
		add(LabelStack, stack)
	}
	for _, l := range r.Labels {
		key, value, _ := strings.Cut(l, "=")
		add(key, value)
	}
	return selected
}

// StackOf returns the longest of the stacks whose namespace has name, or "". The namespace of a stack is all names
// that begin with STACK_.
func StackOf(name string, stacks ...string) (longest string) {
	for _, stack := range stacks {
		if len(stack) > len(longest) && strings.HasPrefix(name, stack+"_") {
			longest = stack
		}
	}
	return longest
}

// OwnsUnambiguousName reports whether a name is in the namespace of one of the client's stacks, whatever other stacks
// exist. For the stack a, the name a_b_c is not: it may belong to a stack a_b.
func (r *ClientRights) OwnsUnambiguousName(name string) bool {
	stack := StackOf(name, r.Stacks...)
	return stack != "" && !strings.Contains(name[len(stack)+1:], "_")
}

// Spaces returns the stacks in whose namespaces the volumes of a service with these labels may be. For a client that is
// limited to labels, and so need not have stacks of its own, that includes the stack of the service.
func (r *ClientRights) Spaces(service map[string]string) []string {
	if stack := service[LabelStack]; stack != "" && len(r.Labels) > 0 {
		return append(slices.Clone(r.Stacks), stack)
	}
	return r.Stacks
}

// Author is a limited client that has written an object, with the rights that it had then. Managers store it in the
// label skep.author, so that it stays with a spec in updates, rollbacks and hooks.
type Author struct {
	Name string
	ClientRights
	// Volumes are the sources of the mounts that a client with more rights has given the service. They may belong to
	// another part of the swarm.
	Volumes []string `json:",omitempty"`
	// Added are the targets of the mounts that an admin has added since. Nodes do not check these.
	Added []string `json:",omitempty"`
	// Earlier are the clients that wrote parts of the spec which the author has kept, and which are checked only later.
	// Without this, an update by an author with more rights would make a part work that is refused to its writer.
	Earlier []Writer `json:",omitempty"`
	// Revoked means that with this spec an admin has removed a reference to an object. A failed update then pauses
	// instead of rolling back: the client can make the update fail, and a rollback would restore the reference.
	Revoked bool `json:",omitempty"`
	// Hooked means that the spec has a pre-update hook. A client may thus have read the spec while it waited for the
	// hook, and that update may have been abandoned since.
	Hooked bool `json:",omitempty"`
	// Log means that a client with more rights has set the log options of the service.
	Log bool `json:",omitempty"`
}

// Writer is a client that wrote parts of a service.
type Writer struct {
	Author
	// Parts are the targets of mounts, and labels.Weight for that label.
	Parts []string
}

// WriterOf returns the client that wrote a part of the service, or nil if it had all rights. a may be nil.
func (a *Author) WriterOf(part string) *Author {
	if a == nil || slices.Contains(a.Added, part) {
		return nil
	}
	for i, w := range a.Earlier {
		if slices.Contains(w.Parts, part) {
			return &a.Earlier[i].Author
		}
	}
	if !a.Limited() && !a.Scoped() { // an admin of the whole swarm
		return nil
	}
	return a
}

// groupGrant matches the first grant in the name of a user who has signed in through OpenID: USER (GRANT, …).
var groupGrant = regexp.MustCompile(` \(([^(), ]+)[^()]*\)$`)

// GrantOf returns the name of a client's grant.
func GrantOf(client string) string {
	if m := groupGrant.FindStringSubmatch(client); m != nil {
		return m[1]
	}
	return client
}

// AuthorAdmin is the value of skep.author by which an admin confirms an object as its own.
const AuthorAdmin = "admin"

// AnyAdmin is the name of the author of a service to which an admin has given privileges, if it still has parts of limited
// clients. No grant can have this name.
const AnyAdmin = "an admin"

// Accepts reports whether a service may use a secret or config without a comparison of their authors' rights. That is
// so if an admin has confirmed the service, if both have the same author, or if the service's author is AnyAdmin.
// a is the author of the service and may be nil, payload is the author of the secret or config, and service has the
// labels of the service.
func (a *Author) Accepts(payload *Author, service map[string]string) bool {
	return service[labels.Author] == AuthorAdmin || a != nil && (a.Name == payload.Name || a.Name == AnyAdmin)
}

// AuthorOf returns the author of an object, or nil if it had all rights. If the label cannot be parsed, it returns
// an author without rights to any object.
func AuthorOf(objectLabels map[string]string) *Author {
	text, found := objectLabels[labels.Author]
	if !found || text == AuthorAdmin {
		return nil
	}
	var a Author
	if err := json.Unmarshal([]byte(text), &a); err != nil || a.Validate() != nil {
		// The rights select only objects whose label skep.author is empty, which no valid author is.
		return &Author{Name: "an unknown author", ClientRights: ClientRights{Role: RoleRead, Labels: []string{labels.Author + "="}}}
	}
	return &a
}

// Label returns the author as the value of skep.author.
func (a *Author) Label() string {
	text, _ := json.Marshal(a) // it has only strings
	return string(text)
}

// Scoped reports whether the author was limited to a part of the swarm. a may be nil.
func (a *Author) Scoped() bool { return a != nil && a.ClientRights.Scoped() }

// Limited reports whether the author had a role below admin. a may be nil.
func (a *Author) Limited() bool { return a != nil && a.Role != RoleAdmin }

// Squatter returns the author of an object if a service could unknowingly adopt the object by its name, or nil.
// That is so if the author is limited to another part of the swarm, unless the name reveals the owner by beginning with
// STACK_ of the author's stack. object and service are the labels of the object and of the service.
func Squatter(name string, object, service map[string]string) *Author {
	a := AuthorOf(object)
	if !a.Scoped() || a.Owns(service) {
		return nil
	}
	if writer := AuthorOf(service); writer != nil && writer.Name == a.Name { // the same client; its stacks or labels have changed
		return nil
	}
	objectStack, serviceStack := object[LabelStack], service[LabelStack]
	// A client that is limited to labels names its stacks freely, and could call one pg in order to squat on pg_data.
	trustedStack := slices.Contains(a.Stacks, objectStack) || service[labels.Author] == AuthorAdmin
	if trustedStack && objectStack != "" && objectStack != serviceStack && StackOf(name, objectStack, serviceStack) == objectStack {
		return nil
	}
	return a
}

// MayMount reports whether containers may mount a path of a host.
func (r *ClientRights) MayMount(path string) bool { return slices.Contains(r.HostPaths, path) }

// HostnameSpoofs reports whether a task's expanded hostname could be taken for a name of another stack, or for one
// outside the swarm, in a network that its author does not own. That takes an author who is limited to a part of the
// swarm, and a hostname with a dot (a domain) or an underscore (STACK_NAME) that is not clearly of the author's stacks.
func (a *Author) HostnameSpoofs(hostname string, networkLabels map[string]string) bool {
	return a.Scoped() && !a.Owns(networkLabels) && strings.ContainsAny(hostname, "._") && !a.OwnsUnambiguousName(hostname)
}
