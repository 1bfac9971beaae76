package store

import (
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
)

// SharingServices returns the services that take part of another service's connections in their spec, their previous
// spec or the one that waits for a hook. They are sorted by id.
func (t *tables) SharingServices() (out []*cluster.Service) {
	t.sharing.bt.Ascend(func(s *cluster.Service) bool { out = append(out, s); return true })
	return out
}

// recordService records the change of a service for ServicesSince and SharingServices.
func (x *tx) recordService(was, is *cluster.Service) {
	x.serviceChanges.add(was, is)
	if shares(is) {
		x.sharing.put(x.gen, is)
	} else if shares(was) {
		x.sharing.del(x.gen, was)
	}
}

func shares(s *cluster.Service) bool {
	return s != nil && slices.ContainsFunc(s.Specs(), cluster.Shares)
}
