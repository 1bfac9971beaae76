package hosts

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// planReplacements takes the former selves of reinstalled hosts out of the members, and warns of the data that they had.
func (a *adder) planReplacements(listVolumes func() ([]skepapi.NodeVolume, error)) {
	for _, m := range slices.Clone(a.members) {
		i := slices.IndexFunc(a.members, func(old *member) bool { return m.named && old.host == nil && nameOf(old.node) == m.hostname })
		if i < 0 {
			continue
		}
		old := a.members[i].node
		if !m.isReinstalled(old) {
			a.note("Another node, at %s, has the name %s. If it is gone for good, run: skep node demote %s && skep node rm %[3]s",
				a.members[i].addr, m.hostname, old.ID)
			continue
		}
		m.replaces, a.members = old, slices.Delete(a.members, i, i+1)
		a.note("%s was in the swarm before. It takes the role and the labels of its former node %s, which is removed.", m, old.ID)
		volumes, err := listVolumes()
		if err != nil {
			a.note("WARNING: the volumes of that node are not known: %v", err)
		}
		for _, v := range volumes {
			if v.NodeID == old.ID && v.Kept {
				a.note("WARNING: that node had the volume %s. If it is no longer on the disk, its services wait, and "+
					"`skep service ps` says how to restore it.", v.Name)
			}
		}
	}
}

func (a *adder) listVolumes(ctx context.Context) (volumes []skepapi.NodeVolume, err error) {
	ctx, cancel := context.WithTimeout(ctx, apiTime)
	defer cancel()
	body, err := rawapi.Do(ctx, a.manager, "GET", "/skep/volumes", nil, nil)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	err = json.NewDecoder(io.LimitReader(body, 64<<20)).Decode(&volumes)
	return volumes, err
}

// demoteReplaced takes a replaced manager out of Raft, where its successor needs its address.
func (a *adder) demoteReplaced(ctx context.Context, m *member) error {
	if err := a.updateNode(ctx, m.replaces.ID, func(spec *swarm.NodeSpec) { spec.Role = swarm.NodeRoleWorker }); err != nil {
		return err
	}
	return Await(ctx, daemonTime, func(ctx context.Context) error {
		got, err := a.manager.NodeInspect(ctx, m.replaces.ID, client.NodeInspectOptions{})
		if err == nil && got.Node.ManagerStatus != nil {
			err = errors.New("its former node is still a manager")
		}
		return err
	})
}

// removeReplaced gives a member the labels of its former node, and only then removes that, so that no interruption loses them.
func (a *adder) removeReplaced(ctx context.Context, m *member) error {
	err := a.updateNode(ctx, m.swarm.NodeID, func(spec *swarm.NodeSpec) {
		for name, value := range m.replaces.Spec.Labels {
			if _, has := spec.Labels[name]; !has && name != labels.SSH && name != labels.PublicAddress {
				spec.Labels[name] = value
			}
		}
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, apiTime)
	defer cancel()
	_, err = a.manager.NodeRemove(ctx, m.replaces.ID, client.NodeRemoveOptions{})
	return err
}
