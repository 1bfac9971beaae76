package control

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Volumes implements the calls about cluster volumes. Package clustervolumes then calls their CSI
// plugins.
type Volumes struct {
	calls *calls.Table
	store *store.Store
	raft  calls.Raft
}

// volumesWait limits how long reads wait for the leader. Most clients only want the volumes of
// this host, so this manager's own state is sufficient for the cluster volumes.
const volumesWait = 2 * time.Second

// List lists the cluster volumes.
func (a *Volumes) List(ctx context.Context) ([]volume.Volume, error) {
	ctx, cancel := context.WithTimeout(ctx, volumesWait)
	defer cancel()
	return calls.Ask(ctx, a.calls, "volumes", none{}, a.list)
}

func (a *Volumes) list(context.Context, none) (out []volume.Volume, err error) {
	for _, o := range store.Volumes.List(a.store.View()) {
		out = append(out, volumeAPI(o))
	}
	return out, nil
}

// Get returns a cluster volume.
func (a *Volumes) Get(ctx context.Context, ref string) (volume.Volume, error) {
	ctx, cancel := context.WithTimeout(ctx, volumesWait)
	defer cancel()
	return calls.Ask(ctx, a.calls, "volume", refReq{ref}, a.get)
}

func (a *Volumes) get(_ context.Context, r refReq) (volume.Volume, error) {
	o, err := findNoun(a.store.View(), store.Volumes, r.Ref)
	if err != nil {
		return volume.Volume{}, err
	}
	return volumeAPI(o), nil
}

func volumeAPI(o *cluster.Volume) volume.Volume {
	c := &volume.ClusterVolume{ID: o.ID, Meta: o.API(), Spec: *o.Spec.ClusterVolumeSpec, Info: o.Info}
	for _, p := range o.Published {
		c.PublishStatus = append(c.PublishStatus, &volume.PublishStatus{NodeID: p.NodeID, State: p.State, PublishContext: p.Context})
	}
	out := volume.Volume{
		Name: o.Spec.Name, Driver: o.Spec.Driver, Options: o.Spec.DriverOpts, Labels: o.Spec.Labels,
		CreatedAt: o.CreatedAt.Format(time.RFC3339Nano), Scope: "global", ClusterVolume: c,
	}
	if o.Err != "" { // Docker has no field for it
		out.Status = map[string]any{"Error": o.Err}
	}
	return out
}

// Create creates a cluster volume and returns it. The plugin creates it later.
func (a *Volumes) Create(ctx context.Context, req volume.CreateRequest) (volume.Volume, error) {
	return calls.Ask(ctx, a.calls, "volume.create", req, a.create)
}

func (a *Volumes) create(ctx context.Context, req volume.CreateRequest) (zero volume.Volume, err error) {
	v := a.store.View()
	spec, err := checkVolume(v, &req)
	if err != nil {
		return zero, err
	}
	if err := labels.Check(labels.Volume, req.Labels, nil); err != nil {
		return zero, err
	}
	req.ClusterVolumeSpec = spec
	o := &cluster.Volume{ID: ident.New(), Spec: &req}
	if err := a.calls.Propose(ctx, store.Volumes.Create(o)); err != nil {
		return zero, err
	}
	return a.get(ctx, refReq{o.ID})
}

// maxVolumeName is the limit of CSI.
const maxVolumeName = 128

// maxVolumeText limits the total size of a volume's options, secrets and topologies. Plugins get
// them with each call.
const maxVolumeText = 64 << 10

// checkVolume validates a request and returns its ClusterVolumeSpec with the defaults filled in.
func checkVolume(v store.View, req *volume.CreateRequest) (*volume.ClusterVolumeSpec, error) {
	if req.ClusterVolumeSpec == nil {
		return nil, invalid("spec must not be nil")
	}
	spec := *req.ClusterVolumeSpec
	switch {
	case req.Driver == "":
		return nil, invalid("driver must be specified")
	case req.Driver == "local":
		return nil, invalid("a cluster volume needs a CSI plugin (--driver): the driver local keeps volumes of one host")
	case req.Name == "":
		return nil, invalid("meta: name must be provided")
	case spec.AccessMode == nil:
		return nil, invalid("AccessMode must not be nil")
	case (spec.AccessMode.MountVolume == nil) == (spec.AccessMode.BlockVolume == nil):
		return nil, invalid("Volume AccessMode must specify either Mount or Block access type")
	}
	if len(req.Name) > maxVolumeName || !payloadName.MatchString(req.Name) {
		return nil, invalid("invalid name, only %d [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]", maxVolumeName)
	}
	if err := checkLabels(req.Labels); err != nil {
		return nil, err
	}
	mode := *spec.AccessMode
	spec.AccessMode = &mode
	for _, w := range []struct {
		field   string
		value   *string
		allowed []string // the first one is the default
	}{
		{"Scope", (*string)(&mode.Scope), []string{string(volume.ScopeSingleNode), string(volume.ScopeMultiNode)}},
		{"Sharing", (*string)(&mode.Sharing), []string{string(volume.SharingNone), string(volume.SharingReadOnly), string(volume.SharingOneWriter), string(volume.SharingAll)}},
		{"Availability", (*string)(&spec.Availability), availabilities},
	} {
		if *w.value == "" {
			*w.value = w.allowed[0]
		}
		if !slices.Contains(w.allowed, *w.value) {
			return nil, invalid("invalid %s: %q (one of %s)", w.field, *w.value, strings.Join(w.allowed, ", "))
		}
	}
	if c := spec.CapacityRange; c != nil && (c.RequiredBytes < 0 || c.LimitBytes < 0 || c.LimitBytes > 0 && c.LimitBytes < c.RequiredBytes) {
		return nil, invalid("a volume cannot have at least %d bytes and at most %d", c.RequiredBytes, c.LimitBytes)
	}
	size := len(req.Driver) + len(spec.Group)
	for key, value := range req.DriverOpts {
		size += len(key) + len(value)
	}
	if t := spec.AccessibilityRequirements; t != nil {
		for _, top := range slices.Concat(t.Requisite, t.Preferred) {
			for key, value := range top.Segments {
				size += len(key) + len(value)
			}
		}
	}
	for _, ref := range spec.Secrets {
		size += len(ref.Key) + 64 // 64 is the longest name of a secret
	}
	if size > maxVolumeText {
		return nil, invalid("the options, secrets and places of a volume may have %d bytes", maxVolumeText)
	}
	var err error
	spec.Secrets, err = volumeSecrets(v, spec.Secrets)
	return &spec, err
}

var availabilities = []string{string(volume.AvailabilityActive), string(volume.AvailabilityPause), string(volume.AvailabilityDrain)}

// volumeSecrets replaces the names of secrets by their ids.
func volumeSecrets(v store.View, refs []volume.Secret) ([]volume.Secret, error) {
	out := slices.Clone(refs)
	var absent []string
	for i, ref := range out {
		s, err := findNoun(v, store.Secrets, ref.Secret)
		if err != nil {
			absent = append(absent, ref.Secret)
			continue
		}
		if s.Spec.Driver != nil {
			return nil, invalid("the secret %s is kept by the driver %s, which gives it to tasks alone", s.Spec.Name, s.Spec.Driver.Name)
		}
		out[i].Secret = s.ID
	}
	return out, missing("secret", absent)
}

// checkUnusedByVolumes returns an error if the plugin of a volume needs the secret. Without the
// secret, the volume could not be deleted.
func checkUnusedByVolumes(v store.View, secret store.Head) error {
	for _, o := range store.Volumes.List(v) {
		if slices.ContainsFunc(o.Spec.ClusterVolumeSpec.Secrets, func(r volume.Secret) bool { return r.Secret == secret.ID }) {
			return invalid("secret '%s' is in use by the following volume: %s", secret.Name, o.Spec.Name)
		}
	}
	return nil
}

// checkVolumes checks mounts of cluster volumes. As in Docker, the volumes may be created later.
func (d *draft) checkVolumes() {
	for _, m := range cluster.VolumeMounts(d.spec.TaskTemplate.ContainerSpec) {
		if m.Source == "" || m.Target == "" {
			d.add(invalid("ContainerSpec: a mount of a cluster volume needs its source (a volume, or group:GROUP) and its target"))
		}
	}
}

// Update changes the availability of a cluster volume. Other fields cannot change.
func (a *Volumes) Update(ctx context.Context, ref string, version uint64, spec *volume.ClusterVolumeSpec) error {
	_, err := calls.Ask(ctx, a.calls, "volume.update", updateReq[*volume.ClusterVolumeSpec]{ref, version, spec}, a.update)
	return err
}

func (a *Volumes) update(ctx context.Context, r updateReq[*volume.ClusterVolumeSpec]) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		o, err := findNoun(v, store.Volumes, r.Ref)
		switch {
		case err != nil:
			return nil, err
		case stale(r.Version, o.SpecVersion, o.Version):
			return nil, outOfSequence()
		case r.Spec == nil || r.Spec.Availability == "":
			return nil, nil
		case !slices.Contains(availabilities, string(r.Spec.Availability)):
			return nil, invalid("invalid Availability: %q (one of %s)", r.Spec.Availability, strings.Join(availabilities, ", "))
		}
		updated, spec, clusterSpec := *o, *o.Spec, *o.Spec.ClusterVolumeSpec
		clusterSpec.Availability = r.Spec.Availability
		spec.ClusterVolumeSpec, updated.Spec = &clusterSpec, &spec
		return []store.Change{store.Volumes.Update(&updated)}, nil
	})
}

// Remove deletes a volume that is not in use. With force it is only removed from the swarm,
// and the plugin may still have it.
func (a *Volumes) Remove(ctx context.Context, ref string, force bool) error {
	_, err := calls.Ask(ctx, a.calls, "volume.remove", removeVolumeReq{ref, force}, a.remove)
	return err
}

type removeVolumeReq struct {
	Ref   string
	Force bool
}

func (a *Volumes) remove(ctx context.Context, r removeVolumeReq) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		o, err := findNoun(v, store.Volumes, r.Ref)
		switch {
		case err != nil:
			return nil, err
		case r.Force:
			return []store.Change{store.Volumes.Delete(o)}, nil
		case len(o.Published) > 0:
			return nil, precondition("volume is still in use")
		case o.PendingDelete:
			return nil, nil
		}
		updated := *o
		updated.PendingDelete = true
		return []store.Change{store.Volumes.Update(&updated)}, nil
	})
}
