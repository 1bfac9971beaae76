package store

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// DoorService returns the service behind a door, or nil if it was removed or has left the door's network.
func DoorService(v View, d cluster.Door) *cluster.Service {
	s, n := v.Service(d.ServiceID), v.Network(d.NetworkID)
	if s == nil || n == nil || n.PendingDelete || !Joins(s.Spec, n) {
		return nil
	}
	return s
}

// Joins reports whether a spec names a network.
func Joins(spec *swarm.ServiceSpec, n *cluster.Network) bool {
	return slices.ContainsFunc(spec.TaskTemplate.Networks, func(at swarm.NetworkAttachmentConfig) bool {
		return at.Target == n.ID || at.Target == n.Spec.Name
	})
}

// GuestNetworks returns the networks that the tasks with a spec join for the doors of their seal, which may be nil.
func GuestNetworks(v View, seal *cluster.Seal, spec *swarm.ServiceSpec) (ids []string) {
	if seal == nil || v.WithoutInterfaces(spec) {
		return nil
	}
	for _, d := range seal.Doors {
		if DoorService(v, d) != nil && !slices.Contains(ids, d.NetworkID) {
			ids = append(ids, d.NetworkID)
		}
	}
	return ids
}

// IsGuest reports whether a task is of a sealed stack, and n is a network outside of that stack, which the task joins for a
// door. A guest has no DNS names in n.
func IsGuest(v View, t *cluster.Task, n *cluster.Network) bool {
	record := v.SealedStackOf(v.Service(t.ServiceID))
	return record != nil && !n.Spec.Ingress && !strings.HasPrefix(n.Spec.Name, record.Name+"_")
}

// TargetOf returns the addresses of a service in a network.
func TargetOf(v View, s *cluster.Service, networkID string) (target nodeapi.DoorTarget) {
	for _, vip := range s.VIPs {
		if vip.NetworkID == networkID {
			target.VIP = vip.Addr
		}
	}
	for _, t := range v.TasksOf(s.ID) {
		if !t.Status.State.Terminal() {
			target.Tasks = append(target.Tasks, t.AddrIn(networkID))
		}
	}
	target.Tasks = cluster.SortedAddrs(target.Tasks)
	return target
}
