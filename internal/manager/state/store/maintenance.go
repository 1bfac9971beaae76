package store

import "github.com/skep-dev/skep/internal/cluster"

// MaintenanceOf returns the maintenance of the stack that a service is in, or nil.
func MaintenanceOf(v View, s *cluster.Service) *cluster.Maintenance {
	if record := Stacks.Get(v, s.Spec.Labels[cluster.LabelStack]); record != nil {
		return record.Maintenance
	}

	return nil
}
