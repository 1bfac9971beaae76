package control

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// checkAdoption refuses a service that would adopt a service, network, secret or config that a limited client has
// created under a name in the spec. Nodes do the same for volumes.
func (d *draft) checkAdoption() {
	d.checkShareOwners()
	d.checkPayloadAuthors()
	if d.spec.Labels[cluster.LabelStack] == "" {
		return
	}
	check := func(noun string, o swarm.Annotations) {
		if a := cluster.Squatter(o.Name, o.Labels, d.spec.Labels); a != nil {
			hint := ""
			if len(a.Labels) > 0 {
				hint = ". If the stack is theirs, give its services (deploy.labels), secrets and configs the label " + a.Labels[0] + " in the file"
			}
			d.addConflict(errs.Deniedf("the %s %s was created by %s, who is limited to another part of the swarm: "+
				"remove it, or choose another name%s", noun, o.Name, a.Name, hint))
		}
	}
	// An update without an author would also adopt the existing service of this name. A rollback does not.
	if _, hasAuthor := d.spec.Labels[labels.Author]; d.self != nil && !d.rollback && !hasAuthor { // a deploy replaces the whole spec
		check("service", d.self.Spec.Annotations)
	}
	for _, at := range d.spec.TaskTemplate.Networks {
		if n, err := findNetwork(d.v, at.Target); err == nil {
			check("network", n.Spec.Annotations)
		}
	}
	d.eachPayload(func(noun string, o swarm.Annotations, _ time.Time) { check(noun, o) })
}

// exceeds reports whether a is a limited client and the tasks have more rights than it could give them: the host's
// network, a secret that confine.Secret refuses, or options that confine.Tasks refuses. Nodes check the tasks' volumes.
func (d *draft) exceeds(a *cluster.Author) bool {
	onHost := slices.ContainsFunc(d.spec.TaskTemplate.Networks, func(at swarm.NetworkAttachmentConfig) bool {
		n, err := findNetwork(d.v, at.Target)
		return err == nil && n.Driver() == "host"
	})
	hasKey := slices.ContainsFunc(d.container().Secrets, func(ref *swarm.SecretReference) bool {
		s := store.Secrets.Get(d.v, cmp.Or(ref, &swarm.SecretReference{}).SecretID)
		return s != nil && len(confine.Secret(s.Spec)) > 0
	})
	return a.Limited() && (onHost || hasKey || len(confine.Tasks(&d.spec.TaskTemplate, &a.ClientRights)) > 0)
}

// checkPayloadAuthors refuses a service with a secret or config that a client with fewer rights has written. Deploys and
// rollbacks find these by name, and the client may have replaced them.
func (d *draft) checkPayloadAuthors() {
	author := cluster.AuthorOf(d.spec.Labels)
	d.eachPayload(func(noun string, o swarm.Annotations, createdAt time.Time) {
		// The payload is allowed if its author had enough rights, is accepted by the service's author, or has them now.
		if a := cluster.AuthorOf(o.Labels); d.exceeds(a) && !author.Accepts(a, d.spec.Labels) && d.exceeds(d.withCurrentRights(a, createdAt)) {
			d.addConflict(confine.Payload{Name: noun + " " + o.Name, Author: a}.Refusal())
		}
	})
}

// withCurrentRights returns the author of an object with the rights that its grant has now. It returns a unchanged if
// the grant is newer than the object, and so another client's, or if a stands for several clients ("A and B").
func (d *draft) withCurrentRights(a *cluster.Author, createdAt time.Time) *cluster.Author {
	if g := store.Grants.Named(d.v, cluster.GrantOf(a.Name)); g != nil && !g.CreatedAt.After(createdAt) && !strings.Contains(a.Name, " and ") {
		return &cluster.Author{Name: a.Name, ClientRights: g.ClientRights}
	}
	return a
}

// eachPayload calls f for the secrets and configs of the service that exist.
func (d *draft) eachPayload(f func(noun string, o swarm.Annotations, createdAt time.Time)) {
	for _, ref := range d.container().Secrets {
		if s := store.Secrets.Get(d.v, cmp.Or(ref, &swarm.SecretReference{}).SecretID); s != nil {
			f("secret", s.Spec.Annotations, s.CreatedAt)
		}
	}
	for _, ref := range d.container().Configs {
		if c := store.Configs.Get(d.v, cmp.Or(ref, &swarm.ConfigReference{}).ConfigID); c != nil {
			f("config", c.Spec.Annotations, c.CreatedAt)
		}
	}
}

// checkShareOwners refuses a service whose connections a limited client would take although it could not change the service.
// The label skep.weight refers to a service by name, and another service may have had that name when the label was
// checked.
func (d *draft) checkShareOwners() {
	for _, s := range d.v.SharingServices() {
		for _, spec := range s.Specs() {
			if share := s.OptionsOf(spec).Weight; share == nil || share.Of != d.spec.Name {
				continue
			}
			author := cluster.AuthorOf(spec.Labels)
			for _, a := range []*cluster.Author{author.WriterOf(labels.Weight), author} {
				if a.Scoped() && !a.Owns(d.spec.Labels) || d.exceeds(a) {
					d.addConflict(errs.Deniedf("the service %s of %s would take connections of this one (%s): remove it, or choose another name",
						spec.Name, a.Name, labels.Weight))
					break
				}
			}
		}
	}
}
