package seal

import (
	"fmt"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func TestAFullRecordDropsTheOldestUnusedImage(t *testing.T) {
	digest := func(n int) string { return fmt.Sprintf("sha256:%064x", n) }
	record := &cluster.Stack{Name: "shop", Seal: &cluster.Seal{}}
	for n := range maxImages {
		record.Images = append(record.Images, digest(n))
	}
	spec := &swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "web@" + digest(0)}}}
	spec.Name, spec.Labels = "shop_web", map[string]string{cluster.LabelStack: "shop"}
	revision := &swarm.ConfigSpec{Annotations: swarm.Annotations{Name: cluster.RevisionName("shop", 1)}, Data: []byte(`"web@` + digest(1) + `"`)}
	st := store.New()
	write := func(changes ...store.Change) {
		if err := st.Apply(st.View().Index()+1, store.Entry{Changes: changes}); err != nil {
			t.Fatal(err)
		}
	}
	write(store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, Format: store.Format}))
	write(store.Stacks.Create(record), store.Services.Create(&cluster.Service{ID: "web", Spec: spec}), store.Configs.Create(&cluster.Config{ID: "r", Spec: revision}))
	write(AddImage(st.View(), store.Stacks.Get(st.View(), "shop"), digest(maxImages))...)
	got := store.Stacks.Get(st.View(), "shop").Images
	if len(got) != maxImages || !slices.Equal(got[:3], []string{digest(0), digest(1), digest(3)}) || got[maxImages-1] != digest(maxImages) {
		t.Errorf("%d images, beginning with %v", len(got), got[:3])
	}
}
