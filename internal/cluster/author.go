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

// Owns reports whether an object with these labels is in the part of the swarm that the rights are for.
func (r *ClientRights) Owns(of map[string]string) bool { return !r.Scoped() || len(r.Selected(of)) > 0 }

// Selected returns the labels by which an object is in the part of the swarm that the rights are for.
func (r *ClientRights) Selected(of map[string]string) (selected map[string]string) {
	add := func(key, value string) {
		if has, found := of[key]; found && has == value {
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

// StackOf returns the longest of the stacks that has a name in its space, or "".
func StackOf(name string, stacks ...string) (longest string) {
	for _, stack := range stacks {
		if len(stack) > len(longest) && strings.HasPrefix(name, stack+"_") {
			longest = stack
		}
	}
	return longest
}

// SurelyNames reports whether a name is in the space of one of the stacks, whatever other stacks exist. a_b_c may be of a_b.
func (r *ClientRights) SurelyNames(name string) bool {
	stack := StackOf(name, r.Stacks...)
	return stack != "" && !strings.Contains(name[len(stack)+1:], "_")
}

// Spaces returns the stacks whose names the volumes of a service may have. A client of labels has no stacks, so for it that is
// the stack of the service.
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
	// Earlier are the clients that wrote parts which the author has kept, and which are checked only later. A wider
	// author would otherwise make a part work that is refused.
	Earlier []Writer `json:",omitempty"`
	// Revoked means that an admin has taken something away with this spec. A failed update then pauses, since the client can
	// make it fail, and a rollback would bring that back.
	Revoked bool `json:",omitempty"`
	// Hooked means that the spec may have been read while it waited for a hook, and may have been given up since.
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
	if !a.Limited() && !a.Scoped() {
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

// Accepts reports whether a service takes a client's secret or config whatever their rights are: that client is its author,
// or an admin has confirmed it. a is the author of the service, and may be nil.
func (a *Author) Accepts(payload *Author, service map[string]string) bool {
	return service[labels.Author] == AuthorAdmin || a != nil && (a.Name == payload.Name || a.Name == AnyAdmin)
}

// AuthorOf returns the author of an object, or nil if it had all rights. An author that cannot be read has none.
func AuthorOf(of map[string]string) *Author {
	text, found := of[labels.Author]
	if !found || text == AuthorAdmin {
		return nil
	}
	var a Author
	if err := json.Unmarshal([]byte(text), &a); err != nil || a.Validate() != nil {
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

// Squatter returns the author of an object if a service would adopt the object by referring to its name, or nil. That is
// so if the author is a client of another part of the swarm, and the name does not say that.
func Squatter(name string, object, service map[string]string) *Author {
	a := AuthorOf(object)
	if !a.Scoped() || a.Owns(service) {
		return nil
	}
	if writer := AuthorOf(service); writer != nil && writer.Name == a.Name { // it has got another stack or label since
		return nil
	}
	objectStack, serviceStack := object[LabelStack], service[LabelStack]
	// A client of labels chooses its stacks, and could call one pg in order to prepare pg_data.
	known := slices.Contains(a.Stacks, objectStack) || service[labels.Author] == AuthorAdmin
	if known && objectStack != "" && objectStack != serviceStack && StackOf(name, objectStack, serviceStack) == objectStack {
		return nil
	}
	return a
}

// MayMount reports whether containers may mount a path of a host.
func (r *ClientRights) MayMount(path string) bool { return slices.Contains(r.HostPaths, path) }
