package stack

import (
	"slices"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestOnlyTheVolumesOfTheStackAloneAreRemoved(t *testing.T) {
	shop, bank := map[string]string{cluster.LabelStack: "shop"}, map[string]string{cluster.LabelStack: "bank"}
	mounting := func(name string, stack map[string]string, volume string, declared map[string]string) (s swarm.Service) {
		m := mount.Mount{Type: mount.TypeVolume, Source: volume, VolumeOptions: &mount.VolumeOptions{Labels: declared}}
		s.Spec.Name, s.Spec.Labels, s.Spec.TaskTemplate.ContainerSpec = name, stack, &swarm.ContainerSpec{Mounts: []mount.Mount{m}}
		return s
	}
	volumes, notes := planVolumeRemoval([]string{"shop"}, []skepapi.NodeVolume{
		{Name: "own", Labels: shop}, {Name: "unused", Labels: shop}, {Name: "external", Labels: shop}, {Name: "lent", Labels: shop},
		{Name: "slot-1", Labels: shop, Services: []string{"bank_b"}}, {Name: "shop_foreign", Labels: bank}, {Name: "shop_manual"},
	}, []swarm.Service{
		mounting("shop_a", shop, "own", shop), mounting("shop_b", shop, "external", nil), mounting("shop_c", shop, "shop_manual", shop),
		mounting("bank_a", bank, "lent", nil), mounting("bank_b", bank, "slot-{{.Task.Slot}}", nil),
	})
	var names []string
	for _, v := range volumes {
		names = append(names, v.Name)
	}
	if !slices.Equal(names, []string{"own", "unused"}) || len(notes) != 4 {
		t.Errorf("removes %v, with the notes %q", names, notes)
	}
}
