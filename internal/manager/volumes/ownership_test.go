package volumes

import (
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestAVolumeWithoutLabelsBelongsToTheStackWithTheLongestName(t *testing.T) {
	const name = "shop_prod_data"
	ctx, shop := t.Context(), &cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"shop"}}
	prod := swarm.Annotations{Name: "shop_prod_db", Labels: map[string]string{cluster.LabelStack: "shop_prod"}}
	grant := func(role cluster.Role) []store.Change {
		rights := cluster.ClientRights{Role: role, Stacks: []string{"shop_prod"}}
		return []store.Change{store.Grants.Create(&cluster.Grant{ID: "g", Name: "g", ClientRights: rights})}
	}
	actions := map[string]func(*API) error{
		"move": func(a *API) error {
			_, err := a.Move(ctx, name, skepapi.MoveRequest{Node: "b"}, shop)
			return err
		},
		"empty": func(a *API) error {
			_, err := a.Move(ctx, name, skepapi.MoveRequest{Node: "b", Source: cluster.FromEmpty}, shop)
			return err
		},
		"restore over": func(a *API) error {
			_, err := a.Restore(ctx, "own", skepapi.RestoreRequest{}, shop)
			return err
		},
		"remove": func(a *API) error {
			_, err := findCopy(a.calls.Store.View(), removeReq{Volume: name, Node: "a", Rights: shop})
			return err
		},
	}
	for when, c := range map[string]struct {
		state    []store.Change
		lastUser string
		owned    bool
	}{
		"there is no other stack":      {nil, "shop_db", true},
		"shop_prod can only be read":   {grant(cluster.RoleRead), "", true},
		"shop_prod has a grant":        {grant(cluster.RoleOperate), "", false},
		"shop_prod has been removed":   {nil, "shop_prod_db", false},
		"shop_prod has only a service": {[]store.Change{store.Services.Create(&cluster.Service{ID: "p", Spec: &swarm.ServiceSpec{Annotations: prod}})}, "", false},
	} {
		for action, do := range actions {
			l, o := newLeader(t), volumetest.Volume(name, "a", "a")
			o.Service, o.Copies[0].Labels = c.lastUser, nil
			l.Write(append(c.state, store.PutVolume(o))...)
			l.AddService("shop_app", 1, nil)
			l.addBackup("own", "shop_app", "a", name)
			if err := do(l.api); (err == nil) != c.owned {
				t.Errorf("%s, and the client of shop tries to %s %s: %v", when, action, name, err)
			}
		}
	}

	// The labels of a service to which an admin has lent the volume neither move it nor back it up.
	author := &cluster.Author{Name: "shop", ClientRights: *shop, Volumes: []string{name}}
	s := &cluster.Service{Spec: &swarm.ServiceSpec{Annotations: swarm.Annotations{Labels: map[string]string{"skep.author": author.Label()}}}}
	if slot.Owns(s, name, &cluster.VolumeCopy{}) || slot.Owns(s, name, nil) {
		t.Error("a lent volume counts as the service's")
	}
}

func TestASealedStackOwnsAllVolumesWithItsPrefix(t *testing.T) {
	const name = "shop_pg_data"
	shop := &cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"shop"}}
	red := &cluster.ClientRights{Role: cluster.RoleOperate, Labels: []string{"team=red"}}
	for action, do := range map[string]func(*API, *cluster.ClientRights) error{
		"move": func(a *API, r *cluster.ClientRights) error {
			_, err := a.Move(t.Context(), name, skepapi.MoveRequest{Node: "b"}, r)
			return err
		},
		"restore as": func(a *API, r *cluster.ClientRights) error {
			_, err := a.Restore(t.Context(), "old", skepapi.RestoreRequest{As: "shop_pg_copy"}, r)
			return err
		},
		"name a new volume": func(a *API, r *cluster.ClientRights) error {
			return checkNewName(a.calls.Store.View(), r, map[string]string{cluster.LabelStack: "shop"}, "shop_new")
		},
		"remove": func(a *API, r *cluster.ClientRights) error {
			_, err := findCopy(a.calls.Store.View(), removeReq{Volume: name, Node: "a", Rights: r})
			return err
		},
	} {
		for _, rights := range []*cluster.ClientRights{shop, red} {
			l, o := newLeader(t), volumetest.Volume(name, "a", "a")
			o.Copies[0].Labels = map[string]string{"team": "red"}
			l.Write(store.PutVolume(o), store.Stacks.Create(&cluster.Stack{Name: "shop", Seal: &cluster.Seal{}}))
			l.AddService("shop_app", 1, nil, "team=red")
			l.addBackup("old", "shop_app", "a", name)
			if err := do(l.api, rights); (err == nil) != (rights == shop) {
				t.Errorf("%s with %+v: %v", action, rights, err)
			}
		}
	}
}

func TestASealedStackHasFewRestoresAtATime(t *testing.T) {
	l, shop := newLeader(t), &cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"shop"}, Confined: true}
	l.Write(store.PutVolume(volumetest.Volume("shop_data", "a", "a")), store.Stacks.Create(&cluster.Stack{Name: "shop", Seal: &cluster.Seal{}}))
	l.AddService("shop_app", 1, nil)
	l.addBackup("old", "shop_app", "a", "shop_data")
	for i := range maxSealedBusy + 1 {
		_, err := l.api.Restore(t.Context(), "old", skepapi.RestoreRequest{As: fmt.Sprint("shop_copy", i)}, shop)
		if (err == nil) != (i < maxSealedBusy) {
			t.Errorf("restore %d: %v", i+1, err)
		}
	}
	if _, err := l.api.Restore(t.Context(), "old", skepapi.RestoreRequest{As: "shop_admin"}, nil); err != nil {
		t.Errorf("an admin's restore: %v", err)
	}
}
