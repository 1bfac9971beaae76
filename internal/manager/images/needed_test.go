package images

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
)

func TestTheImagesOfPlainAndCompressedRevisionsAreNeeded(t *testing.T) {
	w, images := volumetest.New(t), []string{"registry.test/shop:large", "registry.test/shop:small"}

	for i, file := range []string{strings.Repeat("#", 2<<20), ""} {
		service := compose.Service{Spec: swarm.ServiceSpec{
			Annotations:  swarm.Annotations{Name: "shop_web", Labels: map[string]string{cluster.LabelStack: "shop"}},
			TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: images[i]}},
		}}
		content := revision.Content{Number: i + 1, File: file, Stack: &compose.Stack{Name: "shop", Services: []compose.Service{service}}}

		spec, err := content.Spec()
		if err != nil {
			t.Fatal(err)
		}
		w.Write(store.Configs.Create(&cluster.Config{ID: spec.Name, Spec: &spec}))
	}

	if got := new(needs).list(w.View()); !slices.Equal(got, images) {
		t.Errorf("got %q, want %q", got, images)
	}
}
