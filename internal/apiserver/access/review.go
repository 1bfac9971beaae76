package access

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Excess is a service that its author could not create today. It keeps running.
type Excess struct {
	Service, Client string
	Reason          error
}

// Review returns the services that have more than their authors may give them now. On other nodes than managers there are none.
func (g *Guard) Review(ctx context.Context) (found []Excess, err error) {
	clients, err := g.Clients(ctx)
	if err != nil {
		return nil, err
	}
	all, err := g.Begin(nil, "").allServices(ctx)
	if err != nil {
		return nil, err
	}
	clients = slices.DeleteFunc(clients, func(c Identity) bool { return !c.Role.Includes(operate) })
	clients = append(clients, formerAuthors(all, clients)...)
	checks := make([]serviceCheck, len(clients))
	for i := range clients {
		clients[i].Confined = false // its services stay in use in a stack that has lost its seal
		checks[i] = serviceCheck{g.Begin(&clients[i], "").scope}
		checks[i].services = all
	}
	for i := range all {
		spec := &all[i].Spec
		a := cluster.AuthorOf(spec.Labels)
		// Skip services that an admin has written or approved, and the jobs of hooks.
		if a == nil || spec.Labels[labels.Author] == cluster.AuthorAdmin || spec.Labels[labels.HookOf] != "" {
			continue
		}
		for _, r := range checks {
			if r.id == nil || !wrote(r.id, a) { // r.id is nil for a client with all rights, which needs no check
				continue
			}
			if err := r.checkAsNew(ctx, spec); errdefs.IsPermissionDenied(err) {
				found = append(found, Excess{spec.Name, r.id.Name, err})
				break
			}
		}
	}
	return found, ctx.Err()
}

// Trusted returns the names of the grants, and of the sockets of this host, that can write and that no seal confines.
// It returns none unless a stack is sealed.
func (g *Guard) Trusted(ctx context.Context) (names []string, err error) {
	if len(g.seals()) == 0 {
		return nil, nil
	}
	clients, err := g.Clients(ctx)
	for _, c := range clients {
		if c.Role.Includes(operate) && !g.Begin(&c, "").id.Sealed() {
			names = append(names, c.Name)
		}
	}
	slices.Sort(names)
	return names, err
}

// wrote reports whether the author a is the client id, or an OpenID user in that group, who is named "USER (GRANT)".
func wrote(id *Identity, a *cluster.Author) bool {
	return a.Name == id.Name || strings.HasSuffix(a.Name, " ("+id.Name+")")
}

// formerAuthors returns the authors whose grant is gone or no longer allows changes, without their paths and devices. It
// skips sockets, which may be on another host, and users of several groups.
func formerAuthors(all []swarm.Service, clients []Identity) (former []Identity) {
	for i := range all {
		a := cluster.AuthorOf(all[i].Spec.Labels)
		// The name of a socket is its path. That of a user of several groups lists their grants with commas.
		if a == nil || a.Name == cluster.AnyAdmin || strings.HasPrefix(a.Name, "/") || strings.Contains(a.Name, ", ") {
			continue
		}
		if is := func(c Identity) bool { return wrote(&c, a) }; !slices.ContainsFunc(clients, is) && !slices.ContainsFunc(former, is) {
			former = append(former, Identity{Name: a.Name, ClientRights: cluster.ClientRights{Role: operate, Stacks: a.Stacks, Labels: a.Labels}})
		}
	}
	return former
}

// checkAsNew checks a service as if the client wrote its container and its routes again. Its networks, secrets and configs
// count as given, since they were checked when it was written.
func (r serviceCheck) checkAsNew(ctx context.Context, spec *swarm.ServiceSpec) error {
	spec = cloneSpec(spec)
	if a, cs := cluster.AuthorOf(spec.Labels), spec.TaskTemplate.ContainerSpec; a != nil && cs != nil {
		cs.Mounts = slices.DeleteFunc(cs.Mounts, func(m mount.Mount) bool { return slices.Contains(a.Added, m.Target) })
	}
	old := cloneSpec(spec)
	cs := cmp.Or(old.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
	cs.Image = ""                               // the program then differs, so that check examines all of it
	for key := range route.Labels(old.Labels) { // all routes are then new
		delete(old.Labels, key)
	}
	return r.check(ctx, &swarm.Service{Spec: *old}, spec)
}
