package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/front/access"
	"github.com/skep-dev/skep/internal/labels"
)

// permit checks the decoded body of a request against the rights of its client, and adds the label by which a new
// object belongs to the client's part of the swarm. readJSON calls it, so the handler uses what was checked.
func permit(r *http.Request, v any) error {
	e := exchangeOf(r)
	if e == nil {
		return nil
	}
	e.object = nameOf(r, v)
	if e.scope == nil {
		return nil
	}
	return e.scope.permit(r, v)
}

func (s *scope) permit(r *http.Request, v any) (err error) {
	ctx := r.Context()
	switch v := v.(type) {
	case *container.ExecStartRequest, *registry.AuthConfig, *volumeUpdate:
		return nil
	case *json.RawMessage: // of readNetwork, which calls permit again
		return nil
	case *createRequest:
		return s.newContainer(ctx, &v.CreateRequest)
	case *container.UpdateConfig:
		return s.id.Refuse(access.Resources(v.Resources))
	case *container.ExecCreateRequest:
		if v.Privileged {
			return s.id.Refuse([]string{"privileged mode"})
		}
		return nil
	case *swarm.ServiceSpec:
		return s.changeService(ctx, r.PathValue("id"), r.URL.Query().Get("rollback") == "previous", v)
	case *swarm.SecretSpec:
		return s.newSecret(v)
	case *swarm.ConfigSpec:
		return s.newConfig(v)
	case *volume.CreateRequest:
		if err := s.id.Refuse(access.Volume(*v)); err != nil {
			return err
		}
		v.Labels, err = s.id.Claim(v.Labels)
		return err
	case *network.CreateRequest:
		return s.newNetwork(ctx, v)
	case *network.ConnectRequest:
		_, err = s.refersToContainer(ctx, v.Container)
		return err
	case *network.DisconnectRequest:
		_, err = s.refersToContainer(ctx, v.Container)
		return err
	case *cluster.Proposal:
		return s.propose(ctx, v)
	}
	return errs.Deniedf("%s needs the role %s for the whole swarm", s.request, admin)
}

func (s *scope) refersToContainer(ctx context.Context, ref string) (string, error) {
	if !s.id.Scoped() {
		return ref, nil
	}
	return s.container(ctx, ref, false)
}

func (s *scope) newSecret(v *swarm.SecretSpec) (err error) {
	found := access.Labels(v.Labels)
	if v.Driver != nil { // it may return any secret
		found = append(found, "a secret driver")
	}
	if err := s.id.Refuse(found); err != nil {
		return err
	}
	v.Labels, err = s.id.Claim(v.Labels)
	return err
}

func (s *scope) newConfig(v *swarm.ConfigSpec) (err error) {
	if err := s.id.Refuse(access.Labels(v.Labels)); err != nil {
		return err
	}
	v.Labels, err = s.id.Claim(v.Labels)
	return err
}

func (s *scope) newNetwork(ctx context.Context, v *network.CreateRequest) (err error) {
	if err := s.id.Refuse(access.Network(*v)); err != nil {
		return err
	}
	if v.ConfigFrom != nil && v.ConfigFrom.Network != "" && s.id.Scoped() {
		if _, err := s.network(ctx, v.ConfigFrom.Network, "", true); err != nil {
			return err
		}
	}
	v.Labels, err = s.id.Claim(v.Labels)
	return err
}

func (s *scope) newContainer(ctx context.Context, v *container.CreateRequest) (err error) {
	if v.Config == nil {
		return nil // the handler refuses it
	}
	hc := v.HostConfig
	if hc == nil {
		hc = &container.HostConfig{}
	}
	if err := s.id.Refuse(access.NewContainer(v.Config, hc, s.id.MayMount)); err != nil {
		return err
	}
	if v.Labels, err = s.id.Claim(v.Labels); err != nil {
		return err
	}
	if err := s.resolveShared(ctx, hc); err != nil {
		return err
	}
	for _, ref := range access.ContainerRefs(hc, v.NetworkingConfig) {
		if err := s.refer(ctx, ref, ""); err != nil {
			return err
		}
	}
	if s.id.Scoped() {
		return s.claimVolumes(hc.Mounts)
	}
	return nil
}

// resolveShared replaces the names of containers whose mounts or namespaces a new one shares by their ids, so that
// the engine uses the containers that were checked.
func (s *scope) resolveShared(ctx context.Context, hc *container.HostConfig) error {
	for _, mode := range []*string{(*string)(&hc.NetworkMode), (*string)(&hc.PidMode), (*string)(&hc.IpcMode)} {
		if name, joins := strings.CutPrefix(*mode, "container:"); joins && name != "" {
			id, err := s.container(ctx, name, true)
			if err != nil {
				return err
			}
			*mode = "container:" + id
		}
	}
	for i, from := range hc.VolumesFrom {
		name, opts, _ := strings.Cut(from, ":")
		id, err := s.container(ctx, name, true)
		if err != nil {
			return err
		}
		hc.VolumesFrom[i] = strings.TrimSuffix(id+":"+opts, ":")
	}
	return nil
}

// claimVolumes gives the volumes that are created for mounts the label of the client's part of the swarm.
func (s *scope) claimVolumes(mounts []mount.Mount) error {
	for i, m := range mounts {
		if m.Type != mount.TypeVolume {
			continue
		}
		o := mount.VolumeOptions{}
		if m.VolumeOptions != nil {
			o = *m.VolumeOptions
		}
		labels, err := s.id.Claim(o.Labels)
		if err != nil {
			return err
		}
		o.Labels, mounts[i].VolumeOptions = labels, &o
	}
	return nil
}

// refer checks that an object which another one refers to is the client's. The networks of services are looked up
// in the swarm only.
func (s *scope) refer(ctx context.Context, ref access.Ref, within string) (err error) {
	switch ref.Kind {
	case access.NetworkKind: // the host's network may be named by its id
		n, err := s.server.Networks.Find(ctx, ref.Name, within)
		if errdefs.IsNotFound(err) {
			return nil // the handler refuses it
		}
		if err != nil {
			return err
		}
		if n.Driver == network.NetworkHost {
			return s.id.Refuse([]string{"the host's network"})
		}
		if !s.id.Owns(n.Labels) && n.Name != network.NetworkBridge && n.Name != network.NetworkNone {
			return errs.NotFoundf("network %s not found", ref.Name)
		}
		return nil
	case access.ContainerInside:
		_, err = s.container(ctx, ref.Name, true)
		return err
	case access.VolumeKind, access.BindVolume: // an administrator may have made one of a path of the host
		if v, err := s.server.Volumes.Inspect(ctx, ref.Name); err == nil && v.Driver == "local" && !s.id.MayMount(v.Options["device"]) {
			if err := s.id.Refuse(access.Volume(volume.CreateRequest{DriverOpts: v.Options})); err != nil {
				return err
			}
		}
	}
	if !s.id.Scoped() {
		return nil
	}
	switch ref.Kind {
	case access.Container:
		_, err = s.container(ctx, ref.Name, false)
	case access.SecretKind:
		_, err = s.secret(ctx, ref.Name)
	case access.ConfigKind:
		_, err = s.config(ctx, ref.Name)
	case access.ServiceKind:
		_, err = s.service(ctx, ref.Name)
	case access.VolumeKind, access.BindVolume:
		err = s.mountVolume(ctx, ref)
	}
	return err
}

// mountVolume checks a named volume of a new container. If the engine would create it without the label, it is
// created here.
func (s *scope) mountVolume(ctx context.Context, ref access.Ref) error {
	name := ref.Name
	labels, err := s.volumeLabels(ctx, name)
	if errdefs.IsNotFound(err) && ref.Kind != access.BindVolume {
		return nil // see claimVolumes
	}
	if errdefs.IsNotFound(err) {
		if labels, err = s.id.Claim(nil); err == nil {
			_, err = s.server.Volumes.Create(ctx, volume.CreateRequest{Name: name, Labels: labels})
		}
		return err
	}
	if err == nil && !s.id.Owns(labels) {
		return errs.Deniedf("%s may not use the volume %s, which belongs to another part of the swarm", s.id.Name, name)
	}
	return err
}

// changeService checks a new service, or a new version of one. A client may scale and restart a service whose
// container has options that only admin may set, but not change that container. Objects that the service refers
// to already stay allowed.
func (s *scope) changeService(ctx context.Context, id string, rollback bool, v *swarm.ServiceSpec) (err error) {
	var old swarm.ServiceSpec
	if id != "" {
		c, err := s.server.Control()
		if err != nil {
			return err
		}
		svc, err := c.Service(ctx, id, false)
		if err != nil {
			return err
		}
		if old = svc.Spec; rollback && svc.PreviousSpec != nil {
			v = svc.PreviousSpec // the swarm uses it instead of the body
			clone := *v
			v = &clone
		}
	}
	if v.Labels, err = s.id.Claim(v.Labels); err != nil {
		return err
	}
	same := id != "" && equalJSON(old.TaskTemplate.ContainerSpec, v.TaskTemplate.ContainerSpec) &&
		old.Labels[labels.HookPre] == v.Labels[labels.HookPre] && old.Labels[labels.HookPost] == v.Labels[labels.HookPost] // they run in such a container
	found := access.Service(v)
	if same {
		found = without(found, access.Service(&old))
	} else {
		found = append(found, access.Tasks(v.TaskTemplate.ContainerSpec, s.id.MayMount)...)
	}
	if cluster.IsGateway(&old) {
		found = append(found, "the gateway")
	}
	if err := s.id.Refuse(found); err != nil {
		return err
	}
	if err := s.checkRoutes(ctx, &old, v); err != nil {
		return err
	}
	if cs := v.TaskTemplate.ContainerSpec; cs != nil && !same {
		claimed, err := s.id.Claim(cs.Labels)
		if err != nil {
			return err
		}
		if id == "" { // a new label would replace the tasks of a service
			cs.Labels = claimed
			if err := s.claimVolumes(cs.Mounts); s.id.Scoped() && err != nil {
				return err
			}
		}
	}
	has := access.ServiceRefs(&old)
	for _, ref := range access.ServiceRefs(v) {
		host := ref.Kind == access.NetworkKind && !same // with another container the host's network needs admin again
		if slices.Contains(has, ref) && !host {
			continue
		}
		if ref.Kind == access.VolumeKind {
			err = s.taskVolume(ctx, ref.Name)
		} else if err = s.refer(ctx, ref, "swarm"); slices.Contains(has, ref) && errdefs.IsNotFound(err) {
			err = nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func equalJSON(a, b any) bool {
	x, err := json.Marshal(a)
	y, failed := json.Marshal(b)
	return err == nil && failed == nil && bytes.Equal(x, y)
}

func without(list, known []string) []string {
	return slices.DeleteFunc(list, func(s string) bool { return slices.Contains(known, s) })
}

// taskVolume checks a named volume of a service. Volumes of the nodes are not known here, but the names of a
// stack's volumes begin with its own.
func (s *scope) taskVolume(ctx context.Context, name string) error {
	if !s.id.Scoped() {
		return nil
	}
	if c, err := s.server.Control(); err == nil {
		if v, err := c.Volume(ctx, name); err == nil && s.id.Owns(v.Labels) {
			return nil
		}
	}
	owner := ""
	for _, stack := range s.id.Stacks {
		if strings.HasPrefix(name, stack+"_") && len(stack) > len(owner) {
			owner = stack
		}
	}
	for _, labels := range s.services(ctx) { // the volume a_b_data is of the stack a_b, not of a
		if other := labels[cluster.LabelStack]; owner != "" && len(other) > len(owner) && mayBeginWith(name, other+"_") {
			return errs.Deniedf("%s may not use the volume %s in a service: the name can be that of another stack's volume", s.id.Name, name)
		}
	}
	if owner == "" {
		return errs.Deniedf("%s may not use the volume %s in a service: the name must begin with that of its stack and _", s.id.Name, name)
	}
	return nil
}

// mayBeginWith reports whether a name can have a prefix after a node has expanded its templates.
func mayBeginWith(name, prefix string) bool {
	fixed, _, templated := strings.Cut(name, "{{")
	fixed = strings.TrimSpace(fixed) // as "{{-" does
	return strings.HasPrefix(fixed, prefix) || templated && strings.HasPrefix(prefix, fixed)
}

// propose checks the objects of a proposal like new ones.
func (s *scope) propose(ctx context.Context, p *cluster.Proposal) error {
	for _, id := range p.Removed {
		if _, err := s.service(ctx, id); err != nil {
			return err
		}
	}
	for i := range p.Networks {
		if err := s.newNetwork(ctx, &p.Networks[i]); err != nil {
			return err
		}
	}
	for i := range p.Secrets {
		if err := s.newSecret(&p.Secrets[i]); err != nil {
			return err
		}
	}
	for i := range p.Configs {
		if err := s.newConfig(&p.Configs[i]); err != nil {
			return err
		}
	}
	for i := range p.Services {
		ps := &p.Services[i]
		if ps.ID != "" {
			if _, err := s.service(ctx, ps.ID); err != nil {
				return err
			}
		}
		if _, err := s.id.Claim(ps.Spec.Labels); err != nil {
			return err
		}
		if err := s.id.Refuse(access.Tasks(ps.Spec.TaskTemplate.ContainerSpec, s.id.MayMount)); err != nil && ps.ID == "" {
			return err
		}
	}
	return nil
}
