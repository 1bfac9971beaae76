package access

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Rights returns the rights of a limited client for the checks that only the leader can make, or nil; see OnData.
func (r *Request) Rights() *cluster.ClientRights {
	if r.id == nil {
		return nil
	}
	return &r.id.ClientRights
}

// ClientName returns the name of a limited client, or "".
func ClientName(r *Request) string {
	if r.id == nil {
		return ""
	}
	return r.id.Name
}

// showData returns the client's part of a list of volumes, transfers or backups, or nil for another type.
func (r view) showData(ctx context.Context, answer any) any {
	var unavailable error // set if this node has just ceased to be a manager
	stacks := sync.OnceValue(func() []string {
		var c Swarm
		if c, unavailable = r.guard.Swarm(); unavailable != nil {
			return nil
		}
		return c.Stacks()
	})
	seals := r.guard.seals()
	isVisible := func(name string, labels map[string]string) bool {
		return confine.SeesVolume(&r.id.ClientRights, name, labels, seals, stacks) && unavailable == nil
	}
	switch v := answer.(type) {
	case []skepapi.NodeVolume:
		return filter(v, func(x *skepapi.NodeVolume) bool { return isVisible(x.Name, x.Labels) })
	case []skepapi.TransferStatus:
		return filter(v, func(t *skepapi.TransferStatus) bool {
			return !slices.ContainsFunc(t.Volumes, func(x cluster.TransferVolume) bool { return !isVisible(x.Name, x.Labels) })
		})
	case []cluster.Backup:
		return each(filter(v, func(b *cluster.Backup) bool { return r.id.Owns(b.Labels) }), func(b cluster.Backup) cluster.Backup {
			if r.id.HidesData() { // the other labels of its service may have the values of variables
				b.Labels = maps.Clone(b.Labels)
				maps.DeleteFunc(b.Labels, func(key, _ string) bool { return key != cluster.LabelStack })
			}
			if !r.id.Role.Includes(cluster.RoleLogs) {
				b.Output = ""
				if b.Load != nil {
					b.Load = &cluster.DumpLoad{State: b.Load.State, Err: b.Load.Err}
				}
			}
			if r.id.Scoped() && b.Owner != "" && b.Owner != b.Service { // its volumes may have gone to another stack
				services, _ := r.allServices(ctx) // after an error the client owns none
				if !slices.ContainsFunc(services, func(s swarm.Service) bool { return s.Spec.Name == b.Owner && r.id.Owns(s.Spec.Labels) }) {
					b.Owner = ""
				}
			}
			return b
		})
	}
	return nil
}
