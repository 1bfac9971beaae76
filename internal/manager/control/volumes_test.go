package control

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func clusterVolume(name string, change ...func(*volume.CreateRequest)) volume.CreateRequest {
	r := volume.CreateRequest{Name: name, Driver: "shelf", ClusterVolumeSpec: &volume.ClusterVolumeSpec{AccessMode: &volume.AccessMode{MountVolume: &volume.TypeMount{}}}}
	for _, c := range change {
		c(&r)
	}
	return r
}

// TestClusterVolumes: which settings of a volume are valid, and which can change.
func TestClusterVolumes(t *testing.T) {
	s := newSwarm(t)
	a, ctx := s.apis["m2"], t.Context() // a follower
	secret, err := a.Secrets.Create(ctx, swarm.SecretSpec{Annotations: swarm.Annotations{Name: "key"}, Data: []byte("x")})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		change func(*volume.CreateRequest)
		want   string
	}{
		{func(r *volume.CreateRequest) { r.Driver = "" }, "driver must be specified"},
		{func(r *volume.CreateRequest) { r.Driver = "local" }, "needs a CSI plugin"},
		{func(r *volume.CreateRequest) { r.Name = "" }, "meta: name must be provided"},
		{func(r *volume.CreateRequest) { r.Name = "group:x" }, "invalid name"},
		{func(r *volume.CreateRequest) { r.ClusterVolumeSpec.AccessMode = nil }, "AccessMode must not be nil"},
		{func(r *volume.CreateRequest) { r.ClusterVolumeSpec.AccessMode.MountVolume = nil }, "must specify either Mount or Block access type"},
		{func(r *volume.CreateRequest) { r.ClusterVolumeSpec.AccessMode.Scope = "all" }, `invalid Scope: "all" (one of single, multi)`},
		{func(r *volume.CreateRequest) { r.ClusterVolumeSpec.Availability = "off" }, `invalid Availability: "off"`},
		{func(r *volume.CreateRequest) {
			r.ClusterVolumeSpec.CapacityRange = &volume.CapacityRange{RequiredBytes: 2, LimitBytes: 1}
		}, "at least 2 bytes and at most 1"},
		{func(r *volume.CreateRequest) { r.DriverOpts = map[string]string{"a": strings.Repeat("x", 70<<10)} }, "may have 65536 bytes"},
		{func(r *volume.CreateRequest) {
			r.ClusterVolumeSpec.Secrets = []volume.Secret{{Key: "a", Secret: "nope"}}
		}, "secret not found: nope"},
	} {
		if _, err := a.Volumes.Create(ctx, clusterVolume("v", c.change)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %s", err, c.want)
		}
	}
	v, err := a.Volumes.Create(ctx, clusterVolume("v", func(r *volume.CreateRequest) {
		r.ClusterVolumeSpec.Secrets = []volume.Secret{{Key: "a", Secret: "key"}}
	}))
	if err != nil {
		t.Fatal(err)
	}
	own := v.ClusterVolume
	if mode := own.Spec.AccessMode; v.Scope != "global" || own.Spec.Secrets[0].Secret != secret || own.Spec.Availability != volume.AvailabilityActive ||
		mode.Scope != volume.ScopeSingleNode || mode.Sharing != volume.SharingNone {
		t.Errorf("%+v %+v", v, own.Spec)
	}
	if _, err := a.Volumes.Create(ctx, clusterVolume("v")); err == nil || !strings.Contains(err.Error(), "volume v already exists") {
		t.Errorf("%v", err)
	}
	if err := a.Secrets.Remove(ctx, "key"); err == nil || !strings.Contains(err.Error(), "secret 'key' is in use by the following volume: v") {
		t.Errorf("%v", err)
	}

	// Changes by the plugin do not make the user's version stale.
	o := *store.Volumes.Named(a.Store.View(), "v")
	o.Published = []cluster.Publication{{NodeID: "n", State: volume.StatePublished}}
	if err := s.apis["m1"].Calls.Propose(ctx, store.Volumes.Update(&o)); err != nil {
		t.Fatal(err)
	}
	own.Spec.Availability = volume.AvailabilityDrain
	if err := a.Volumes.Update(ctx, own.ID, own.Version.Index, &own.Spec); err != nil {
		t.Error(err)
	}
	if err := a.Volumes.Update(ctx, "v", own.Version.Index, &own.Spec); err == nil || !strings.Contains(err.Error(), "update out of sequence") {
		t.Errorf("%v", err)
	}
	if got, err := a.Volumes.Get(ctx, "v"); err != nil || got.ClusterVolume.Spec.Availability != volume.AvailabilityDrain ||
		len(got.ClusterVolume.PublishStatus) != 1 {
		t.Errorf("%+v %v", got.ClusterVolume, err)
	}
	if err := a.Volumes.Remove(ctx, "v", false); err == nil || !strings.Contains(err.Error(), "volume is still in use") {
		t.Errorf("%v", err)
	}
	if err := a.Volumes.Remove(ctx, "v", true); err != nil {
		t.Error(err)
	}
	if all, err := a.Volumes.List(ctx); err != nil || len(all) > 0 {
		t.Errorf("%v %v", all, err)
	}

	spec := swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "web"}, TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{
		Image: "busybox", Mounts: []mount.Mount{{Type: mount.TypeCluster, Target: "/d"}},
	}}}
	if _, err := a.Services.Create(ctx, spec, ServiceOptions{}); err == nil || !strings.Contains(err.Error(), "needs its source") {
		t.Errorf("%v", err)
	}
}
