// Package access decides what a client of the Engine API may do. A Guard checks the route, the object in the path,
// the body and the answer of each request against the client's role and its part of the swarm. Package confine has the
// options that reach a host.
package access

import (
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
)

// Identity is a client with its rights. A nil Identity has all rights, such as a client of the daemon's own
// socket.
type Identity struct {
	Name string // of the access, or the path of a socket
	cluster.ClientRights

	// Guard.Begin sets these.
	covered  []string // the previews that were added to Stacks because the client has their stack
	unsealed bool     // it is confined, and none of its stacks has a seal
}

// Sealed reports whether a client is limited to sealed stacks. Guard.Begin leaves it no others.
func (id *Identity) Sealed() bool { return id != nil && id.Confined }

// inSeal returns the client as one of sealed stacks. The leader refuses a grant with more rights, but knows no sockets.
func (id Identity) inSeal() *Identity {
	if id.Role == admin {
		id.Role = operate
	}
	id.HostPaths, id.Devices = nil, nil
	return &id
}

// Unrestricted reports whether a client may do everything.
func (id *Identity) Unrestricted() bool {
	return id == nil || id.Role == cluster.RoleAdmin && !id.Scoped()
}

// Scoped reports whether a client is limited to a part of the swarm.
func (id *Identity) Scoped() bool { return id != nil && id.ClientRights.Scoped() }

// Check returns an error if a client does not have the role that a request needs. whole is set for requests
// that concern more than a part of the swarm.
func (id *Identity) Check(request string, need cluster.Role, whole bool) error {
	if id == nil || id.Role.Includes(need) && !(whole && id.Scoped()) {
		return nil
	}
	if need == cluster.RoleWebhook { // suggest operate, which includes it: with webhook the client would lose its other rights
		need = cluster.RoleOperate
	}
	if id.Confined && (whole || need == admin) {
		return id.refuseInSeal(request)
	}
	where := ""
	if whole {
		where = " for the whole swarm"
	}
	hint := confine.Hint(id.Name, "--role", string(need))
	if need == admin || whole && id.Scoped() { // such a grant would give far more than the request needs
		hint = adviceFor(request)
	}
	return errs.Deniedf("%s needs the role %s%s: %s has the role %s%s. %s", request, need, where, id.Name, id.Role, id.describeScope(), hint)
}

// Refuse returns an error if a client whose role is not admin uses options that are only for admin.
func (id *Identity) Refuse(found confine.Options) error {
	if id == nil {
		return nil
	}
	if id.Confined && len(found) > 0 {
		return errs.Deniedf("a sealed stack cannot have %s, whoever deploys it", found)
	}
	return found.Refuse(id.Name, id.Role)
}

// refuseInSeal returns the error for a request that no client of a sealed stack may send.
func (id *Identity) refuseInSeal(request string) error {
	return errs.Deniedf("%s is a client of the sealed stack %s, and %s is outside of it. %s",
		id.Name, strings.Join(id.namedStacks(), " and "), request, adviceFor(request))
}

// describeScope returns " for the stack A and …" for error messages, or "" if the client is not limited to a part of
// the swarm.
func (id *Identity) describeScope() string {
	if !id.Scoped() {
		return ""
	}
	return " for " + strings.Join(id.selectors(), " and ")
}

func (id *Identity) selectors() []string {
	var all []string
	for _, s := range id.namedStacks() {
		all = append(all, "the stack "+s)
	}
	for _, l := range id.Labels {
		all = append(all, "the label "+l)
	}
	return all
}

// Owns reports whether an object with these labels is in the client's part of the swarm.
func (id *Identity) Owns(labels map[string]string) bool {
	return id == nil || id.ClientRights.Owns(labels)
}

// Claim returns the labels of a new or changed object, with the label added that puts the object into the client's part
// of the swarm. It returns an error if the object has that label with another value, or if the client has several
// stacks or labels to choose from.
func (id *Identity) Claim(labels map[string]string) (map[string]string, error) {
	if id.Owns(labels) {
		return labels, nil
	}
	key, value := cluster.LabelStack, ""
	switch {
	case len(id.namedStacks()) == 1:
		value = id.Stacks[0]
	case len(id.Stacks) == 0 && len(id.Labels) == 1:
		key, value, _ = strings.Cut(id.Labels[0], "=")
	default:
		return nil, errs.Deniedf("%s may only change what belongs to %s: add one of these labels (%s=STACK for a stack)",
			id.Name, strings.Join(id.selectors(), " or "), cluster.LabelStack)
	}
	if has, found := labels[key]; found {
		return nil, id.refuseLabel(key, has)
	}
	labels = maps.Clone(labels)
	if labels == nil {
		labels = map[string]string{}
	}
	labels[key] = value
	return labels, nil
}

// HidesData reports whether environment variables and the data of configs are left out of answers.
func (id *Identity) HidesData() bool { return id != nil && !id.Role.Includes(cluster.RoleOperate) }

// withStackLabel returns the labels of an object with the label of the client's stack that its name or its Compose
// project names, since Claim cannot choose among several stacks. Labels that already name a stack or are the client's
// are returned unchanged.
func (id *Identity) withStackLabel(name string, labels map[string]string) map[string]string {
	stack := cluster.StackOf(name, id.Stacks...)
	if project := labels["com.docker.compose.project"]; stack == "" && slices.Contains(id.Stacks, project) {
		stack = project
	}
	if _, has := labels[cluster.LabelStack]; has || stack == "" || id.Owns(labels) {
		return labels
	}
	return withLabel(labels, cluster.LabelStack, stack)
}

// refuseLabel returns the error for a label by which an object would belong to another part of the swarm.
func (id *Identity) refuseLabel(key, value string) error {
	hint := confine.Hint(id.Name, "--label-add", key+"="+value)
	if id.Confined {
		hint = askAdmin
	} else if key == cluster.LabelStack {
		hint = confine.Hint(id.Name, "--stack-add", value)
	}
	return errs.Deniedf("%s may not use the label %s=%.255s: its role is%s. %s", id.Name, key, value, id.describeScope(), hint)
}

// author returns the record of the client for an object that it writes. Of the previews that its stacks cover, the record
// has only that of the object, so that it does not change or grow with the branches.
func (id *Identity) author(objectLabels map[string]string) *cluster.Author {
	a := &cluster.Author{Name: id.Name, ClientRights: id.ClientRights}
	a.Stacks, a.Previews = id.namedStacks(), maps.Clone(id.Previews)
	a.Confined = false // what it has written stays in use when an admin unseals the stack
	if stack := objectLabels[cluster.LabelStack]; slices.Contains(id.covered, stack) {
		a.Stacks = append(a.Stacks, stack)
	}
	maps.DeleteFunc(a.Previews, func(stack string, _ bool) bool { return !slices.Contains(a.Stacks, stack) })
	return a
}

// intersect returns the rights that both the client and an author have, with the author's host names. Unless the client
// has all rights, the result is named "AUTHOR and CLIENT", which matches neither: each could have written the object,
// so it must not gain rights from the other.
func (id *Identity) intersect(a *cluster.Author) (*Identity, error) {
	both := &Identity{Name: a.Name, ClientRights: a.ClientRights}
	switch {
	case id.Unrestricted():
		return both, nil
	case a.Role == cluster.RoleAdmin: // an admin may use any path and device, so those of the other side count
		both.Role, both.HostPaths, both.Devices = id.Role, id.HostPaths, id.Devices
	case id.Role != cluster.RoleAdmin:
		both.HostPaths, both.Devices = common(id.HostPaths, a.HostPaths), common(id.Devices, a.Devices)
	}
	if !slices.Contains(strings.Split(a.Name, " and "), id.Name) { // a may itself be a result of intersect
		both.Name += " and " + id.Name
	}
	both.Confined, both.Previews = id.Confined, id.Previews
	if !a.Scoped() {
		both.Stacks, both.Labels = id.namedStacks(), id.Labels
	} else if id.Scoped() {
		both.Stacks, both.Labels = common(id.Stacks, a.Stacks), common(id.Labels, a.Labels)
	}
	if a.Scoped() && !both.Scoped() { // nothing in common, and empty lists would mean the whole swarm
		return nil, errs.Deniedf("%s wrote this revision with other stacks or labels than %s has: deploy its files instead", a.Name, id.Name)
	}
	return both, nil
}

// common returns the elements that are in both lists.
func common(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(s string) bool { return !slices.Contains(b, s) })
}
