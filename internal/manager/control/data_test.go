package control

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
)

func TestLabelsAboutDataAreRefusedWhereTheyHaveNoEffect(t *testing.T) {
	bind := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Mounts[0] = mount.Mount{Type: mount.TypeBind, Source: "/srv", Target: "/srv"}
	}
	nfs := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Mounts[0].VolumeOptions = &mount.VolumeOptions{DriverConfig: &mount.Driver{Options: map[string]string{"type": "nfs"}}}
	}
	global := func(s *swarm.ServiceSpec) { s.Mode.Global = &swarm.GlobalService{} }
	for _, c := range []struct {
		labels string
		change func(*swarm.ServiceSpec)
		want   string // part of the error, or "" for none
	}{
		{labels: "keep-data=true backup=@daily backup.method=stop"},
		{labels: "keep-data=false", change: bind},
		{labels: "backup=@daily backup.command=dump", change: bind},
		{labels: "backup=@daily", change: global},
		{labels: "keep-data=true", change: bind},
		{labels: "keep-data=true", change: func(s *swarm.ServiceSpec) { // a project's folder, beside a VOLUME of the image
			s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeImage, Source: "busybox", Target: "/etc/app"}}
		}},
		{labels: "keep-data=true", change: nfs, want: "needs a volume on the node's disk"},
		{labels: "backup=@daily", change: bind, want: "bind mounts and volumes with a plugin"},
		{labels: "backup=@daily", change: nfs, want: "needs a volume on the node's disk"},
		{labels: "keep-data=true", change: global, want: "is for replicated services"},
		{labels: "backup=@daily backup.load-command=load", want: "needs the label skep.backup.command"},
		{labels: "backup=@daily backup.command=dump backup.method=stop", want: "needs a task that runs"},
		{labels: "backup=@daily backup.method=stop backup.freeze-timeout=5s", want: "limits a freeze"},
		{labels: "backup.keep=last=3"},
		{labels: "backup.keep=last=3 keep-data=false", want: "needs the label skep.backup"},
		{labels: "backup.keep=last=3 backup=false", want: "needs the label skep.backup"},
		{labels: "backup=@daily backup.keep=last=0", want: "skep.backup.keep"},
	} {
		spec := webSpec("db")
		spec.Labels, spec.TaskTemplate.ContainerSpec = map[string]string{}, volumetest.Mounts("data")
		for label := range strings.FieldsSeq(c.labels) {
			key, value, _ := strings.Cut(label, "=")
			spec.Labels["skep."+key] = value
		}
		if c.change != nil {
			c.change(&spec)
		}
		_, err := swarmIn(t, store.Format).apis["m1"].Services.Create(t.Context(), spec, ServiceOptions{})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: error %v, want %q", c.labels, err, c.want)
		}
	}
}

func TestASpecThatLeavesKeptDataBehindGetsAWarning(t *testing.T) {
	s := volumetest.New(t, "a")
	s.AddDatabase("db", "a", "skep.keep-data=true")
	left := volumetest.Volume("left", "a", "a")
	left.Kept, left.Anchor, left.Replica = true, "redis", &cluster.ReplicaMount{Service: "shop_cache", Slot: 1, Target: "/data"}
	s.Write(store.PutVolume(left))
	for _, c := range []struct{ name, stack, image, volume, want string }{
		{name: "db", volume: "dbdata"},
		{name: "db", volume: "other", want: "no longer mounts the volume dbdata"},
		{name: "shop_redis", stack: "shop", image: "redis:7", want: "skep volume rename left shop_redis.1-data-"},
		{name: "store_cache", stack: "store", image: "redis", want: "removed service shop_cache"},
		{name: "shop_cache", stack: "shop", image: "redis"},
		{name: "shop_web", stack: "shop", image: "nginx"},
		{name: "blog_redis", stack: "blog", image: "redis"},
	} {
		spec := webSpec(c.name)
		spec.Labels = map[string]string{cluster.LabelStack: c.stack, "skep.keep-data": "true"}
		spec.TaskTemplate.ContainerSpec = volumetest.Mounts(strings.Fields(c.volume)...)
		spec.TaskTemplate.ContainerSpec.Image = c.image
		if got := strings.Join(dataWarnings(s.View(), &spec), "\n"); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%+v: warnings %q", c, got)
		}
	}
}

func TestASecondReplicaWithAnEmptyVolumeGetsAWarning(t *testing.T) {
	s := volumetest.New(t, "a", "b")
	s.AddDatabase("web", "a")
	for replicas, want := range map[uint64]int{1: 0, 3: 1} {
		spec := *s.View().Service("web").Spec
		spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &replicas}
		if got := dataWarnings(s.View(), &spec); len(got) != want {
			t.Errorf("%d replicas: warnings %q", replicas, got)
		}
	}
}
