package access

import (
	"cmp"
	"context"
	"net/http"
	"net/netip"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Permit checks the decoded body of a request, which body points to. It replaces references by the ids that it has checked,
// and adds the labels that say whose a new object is. A limited client's body of an unknown type is refused.
func (r *Request) Permit(req *http.Request, body any) error {
	ctx, id := req.Context(), req.PathValue("id")
	switch v := body.(type) {
	case *swarm.ServiceSpec:
		return r.asAuthor(ctx, v.Labels, func(as *Request) error { return serviceCheck{as.scope}.write(req, v, &r.exactVersion) })
	case *swarm.SecretSpec:
		return r.asAuthor(ctx, v.Labels, func(r *Request) error { return r.writeSecret(ctx, id, v) })
	case *swarm.ConfigSpec:
		return r.asAuthor(ctx, v.Labels, func(r *Request) error { return r.writeConfig(ctx, id, v) })
	case *skepapi.Submission: // the leader calls PermitProposal for each write that it makes for the client
		if v.Content == nil {
			return nil
		}
		return r.Permit(req, v.Content)
	case *network.CreateRequest:
		return r.asLimited(ctx, v.Labels, func(r *Request) error { return r.checkNewNetwork(ctx, v) })
	case *skepapi.Proposal:
		return r.checkProposal(ctx, v)
	case *container.CreateRequest:
		if err := (containerCheck{r.scope}).checkOutsideSeals(ctx, v); err != nil {
			return err
		}
	}
	if r.id == nil {
		return nil
	}
	switch v := body.(type) {
	case *container.ExecStartRequest, *registry.AuthConfig:
		return nil
	case *skepapi.MoveRequest, *skepapi.RestoreRequest, *skepapi.ServiceRestore, *skepapi.MuteRequest: // see OnData
		return nil
	case *skepapi.ValuesChange, *skepapi.SettingsChange, *skepapi.RemovalRequest, *skepapi.ExpiryRequest, *skepapi.MaintenanceRequest, *skepapi.CommitRequest: // see OnOwn
		return nil
	case *skepapi.StackDryRun: // see OnOwn
		if !v.NeedsAdmin() {
			return nil
		}
	case *volume.ClusterVolumeSpec: // of an update, which changes the availability only
		return nil
	case *container.CreateRequest:
		if v.Config != nil {
			if err := r.id.checkLabelNames(labels.Container, v.Labels, nil); err != nil {
				return err
			}
		}
		err := containerCheck{r.scope}.create(ctx, req.URL.Query().Get("name"), v, &r.origin)
		if errdefs.IsNotFound(err) { // clients take that status to mean the image, and pull it
			return errs.Deniedf("%v", err)
		}
		return err
	case *container.UpdateConfig:
		// A client may change the restart policy only of a container that it could have created itself.
		if v.RestartPolicy.Name != "" {
			c, err := r.container(ctx, id)
			if err = cmp.Or(err, containerCheck{r.scope}.checkRecreate(ctx, &c.InspectResponse)); err != nil {
				return err
			}
		}
		return r.id.Refuse(confine.Resources(v.Resources, &r.id.ClientRights))
	case *skepapi.RunRequest:
		return serviceCheck{r.scope}.run(ctx, id, v)
	case *container.ExecCreateRequest:
		if v.Privileged {
			return r.Refuse("privileged mode")
		}
		return nil
	case *volume.CreateRequest:
		return r.checkNewVolume(ctx, v)
	case *network.ConnectRequest:
		return containerCheck{r.scope}.connect(req, v)
	case *network.DisconnectRequest:
		return containerCheck{r.scope}.disconnect(ctx, v)
	}
	return errs.Deniedf("%s needs the role %s for the whole swarm", r.pattern, admin)
}

// asAuthor calls check with the rights that an object is written with. They are the client's, unless the labels name the
// revision of a stack that the object comes from: then they are no more than its author had.
func (r *Request) asAuthor(ctx context.Context, objectLabels map[string]string, check func(*Request) error) error {
	revision, named := objectLabels[labels.AuthorRevision]
	if !named {
		return check(r)
	}
	delete(objectLabels, labels.AuthorRevision)
	c, err := r.config(ctx, revision)
	if err != nil {
		return err
	}
	a := cluster.AuthorOf(c.Spec.Labels)
	// Check with the client's own rights first, since the intersection below has the author's host names and may have
	// its stacks. That suffices if the revision has no author, or if the client is the author.
	if r.id != nil || a == nil {
		if err := check(r); err != nil || a == nil || a.Name == r.id.Name {
			return err
		}
	}
	id, err := r.id.intersect(a)
	if err != nil {
		return err
	}
	limited := r.guard.Begin(id, r.pattern)
	limited.proposal, limited.services = r.proposal, r.services
	if err = cmp.Or(id.Check(r.pattern, operate, false), check(limited)); errdefs.IsPermissionDenied(err) || errdefs.IsNotFound(err) {
		// A revision keeps the rights of the time of writing, so a wider grant would not help.
		return errs.Deniedf("%s was written by %s, and is applied with no more rights unless you ask for your own "+
			"(stack rollback --own-rights): %s", c.Spec.Name, a.Name, confine.WithoutHint(err))
	}
	return err
}

// asLimited is like asAuthor, but skips check whenever it would be called with all rights.
func (r *Request) asLimited(ctx context.Context, objectLabels map[string]string, check func(*Request) error) error {
	return r.asAuthor(ctx, objectLabels, func(r *Request) error {
		if r.id == nil {
			return nil
		}
		return check(r)
	})
}

// checkLabelNames returns the error that an admin would get for the labels of an object, if the client may not set them. A
// misspelt label would otherwise seem to need the role admin.
func (id *Identity) checkLabelNames(on labels.Noun, objectLabels, before map[string]string) error {
	if id.Refuse(confine.Labels(objectLabels)) == nil {
		return nil
	}
	return labels.Check(on, objectLabels, before)
}

// secretOptions returns why only admin may write a secret.
func secretOptions(s *swarm.SecretSpec) confine.Options {
	found := slices.Concat(confine.Labels(s.Labels), confine.Reserved("secret", s.Name))
	if s.Driver != nil { // a driver may return any secret, chosen by the name and the labels
		found = append(found, confine.Named("a secret driver")...)
	}
	return found
}

// keepAuthor returns an admin's new labels for a secret or config. The content cannot change, so its author stays, unless the
// admin approves the content by setting labels.Author to cluster.AuthorAdmin.
func keepAuthor(objectLabels, old map[string]string) map[string]string {
	if cluster.AuthorOf(old) == nil || objectLabels[labels.Author] == cluster.AuthorAdmin {
		return objectLabels
	}
	return withLabel(objectLabels, labels.Author, old[labels.Author])
}

// keepContentLabels returns a limited client's new labels for a secret or config, with the old ones that describe its content.
func keepContentLabels(objectLabels, old map[string]string) map[string]string {
	return withLabel(withLabel(objectLabels, labels.Author, old[labels.Author]), labels.StackSum, old[labels.StackSum])
}

// writeSecret checks a new secret or, if id is set, new labels for one.
func (r *Request) writeSecret(ctx context.Context, id string, v *swarm.SecretSpec) (err error) {
	if r.id == nil {
		if id == "" {
			return nil
		}
		old, err := r.secret(ctx, id)
		v.Labels = keepAuthor(v.Labels, old.Spec.Labels)
		return err
	}
	if err := cmp.Or(r.id.checkLabelNames(labels.Secret, v.Labels, nil), r.id.Refuse(secretOptions(v))); err != nil {
		return err
	}
	if id == "" {
		v.Labels, err = r.claimNew(ctx, kindSecret, v.Name, v.Labels)
		return err
	}
	old, err := r.secret(ctx, id)
	if err == nil {
		err = r.id.Refuse(secretOptions(&old.Spec))
	}
	if err != nil {
		return err
	}
	v.Labels, err = r.claim(ctx, keepContentLabels(v.Labels, old.Spec.Labels), old.Spec.Labels)
	return err
}

// writeConfig checks a new config or, if id is set, new labels for one. A revision of a stack always gets an author, since
// others apply it.
func (r *Request) writeConfig(ctx context.Context, id string, v *swarm.ConfigSpec) (err error) {
	if r.id == nil {
		if id == "" {
			return nil
		}
		old, err := r.config(ctx, id)
		v.Labels = keepAuthor(v.Labels, old.Spec.Labels)
		return err
	}
	if err := cmp.Or(r.id.checkLabelNames(labels.Config, v.Labels, nil), r.id.Refuse(confine.Labels(v.Labels))); err != nil {
		return err
	}
	var old swarm.Config
	if id == "" {
		v.Labels, err = r.claimNew(ctx, kindConfig, v.Name, v.Labels)
	} else if old, err = r.config(ctx, id); err == nil {
		v.Labels, err = r.claim(ctx, keepContentLabels(v.Labels, old.Spec.Labels), old.Spec.Labels)
	}
	if _, revision := v.Labels[labels.StackRevision]; revision && cluster.AuthorOf(v.Labels) == nil {
		v.Labels[labels.Author] = r.id.author(v.Labels).Label()
	}
	return err
}

// checkNewNetwork checks a new network, also with the settings that it gets from ConfigFrom, and adds the labels that
// make it the client's.
func (r *Request) checkNewNetwork(ctx context.Context, v *network.CreateRequest) (err error) {
	if err := r.id.checkLabelNames(labels.Network, v.Labels, nil); err != nil {
		return err
	}
	if r.id.Sealed() && v.Driver != "overlay" { // the leader does not see the networks of hosts
		return r.Refuse("a network whose driver is not overlay")
	}
	effective := *v
	if v.ConfigFrom != nil && v.ConfigFrom.Network != "" {
		config, err := r.network(ctx, v.ConfigFrom.Network, "", true)
		if err != nil {
			return err
		}
		if v.Scope == "swarm" && cmp.Or(v.Driver, "overlay") != "overlay" { // each node has its own config of that name
			if err := r.Refuse("a network that nodes configure themselves (--config-from with --scope swarm)"); err != nil {
				return err
			}
		}
		v.ConfigFrom.Network, effective.Options = config.Name, merged(v.Options, config.Options)
		effective.IPAM = &network.IPAM{Driver: config.IPAM.Driver, Config: slices.Concat(config.IPAM.Config, cmp.Or(v.IPAM, &network.IPAM{}).Config)}
	}
	if err := r.id.Refuse(append(confine.NewNetwork(v), confine.NewNetwork(&effective)...)); err != nil {
		return err
	}
	// The subnet of an overlay needs no check, since the host has no route into it. That of a config-only network is
	// checked whatever its driver, and an admin may use any subnet.
	if effective.IPAM != nil && (v.Driver != "overlay" || v.ConfigOnly) && r.id.Role != admin {
		for _, c := range effective.IPAM.Config {
			if err := r.checkSubnet(ctx, c.Subnet); err != nil {
				return err
			}
		}
	}
	v.Labels, err = r.claimNew(ctx, kindNetwork, v.Name, v.Labels)
	return err
}

// checkSubnet refuses the subnet of a bridge if it is outside the address pools, overlaps a route or contains the address
// of a node. The host may need such addresses, and would route them to the bridge.
func (r *Request) checkSubnet(ctx context.Context, subnet netip.Prefix) error {
	if !subnet.IsValid() || subnet.Addr().IsUnspecified() { // the host chooses it
		return nil
	}
	free, err := r.guard.Pooled(subnet)
	if c, unavailable := r.guard.Swarm(); free && unavailable == nil {
		var nodes []swarm.Node
		nodes, err = c.Nodes.List(ctx, nil)
		free = !slices.ContainsFunc(nodes, func(n swarm.Node) bool {
			a, _ := netip.ParseAddr(n.Status.Addr)
			return subnet.Contains(a)
		})
	}
	if err != nil || free {
		return err
	}
	return errs.Deniedf("the subnet %s needs the role admin, because it is in use or outside the daemon's address pools: %s has "+
		"the role %s. Leave it out, or ask an admin to add it to the daemon's option --default-address-pool", subnet, r.id.Name, r.id.Role)
}

// checkNewVolume checks a new volume, and adds the labels that make it the client's.
func (r *Request) checkNewVolume(ctx context.Context, v *volume.CreateRequest) (err error) {
	if err := cmp.Or(r.id.checkLabelNames(labels.Volume, v.Labels, nil), r.id.Refuse(confine.NewVolume(v, &r.id.ClientRights))); err != nil {
		return err
	}
	if spec := v.ClusterVolumeSpec; spec != nil {
		if err := r.checkClusterVolumeRefs(ctx, spec, v.Labels); err != nil {
			return err
		}
	}
	nameToCheck := v.Name
	// Creating a volume returns the one that exists, and one of this host hides a cluster volume of its name.
	for _, find := range []func(context.Context, string) (volume.Volume, error){r.guard.Volumes.Inspect, r.anyClusterVolume} {
		switch existing, err := find(ctx, v.Name); {
		// No volume has the name: the new one is anonymous, find has found none, or it has matched an id.
		case v.Name == "" || errdefs.IsNotFound(err) || err == nil && existing.Name != v.Name:
		case err != nil:
			return err
		case !r.id.Owns(existing.Labels):
			return cmp.Or(r.checkName(ctx, kindVolume, v.Name), confine.ForeignVolume(r.id.Name, v.Name))
		case (existing.ClusterVolume != nil) == (v.ClusterVolumeSpec != nil):
			nameToCheck = "" // the client's volume exists already, so its name is not checked again
		}
	}
	v.Labels, err = r.claimNew(ctx, kindVolume, nameToCheck, v.Labels)
	return err
}

// checkClusterVolumeRefs checks the secrets and the group of a new cluster volume. Services of others may mount any volume of a
// group.
func (r *Request) checkClusterVolumeRefs(ctx context.Context, spec *volume.ClusterVolumeSpec, volumeLabels map[string]string) error {
	for i, ref := range spec.Secrets {
		s, err := r.secret(ctx, ref.Secret)
		if err == nil {
			err = r.id.Refuse(confine.Secret(&s.Spec))
		}
		if err != nil {
			return err
		}
		spec.Secrets[i].Secret = s.ID
	}
	if spec.Group == "" || !r.id.Scoped() {
		return nil
	}
	if cluster.StackOf(spec.Group, r.id.Spaces(volumeLabels)...) == "" {
		return errs.Deniedf("%s may not use the group %.255q: the name must begin with that of its stack and _", r.id.Name, spec.Group)
	}
	return r.checkName(ctx, kindVolume, spec.Group)
}
