package slot

import (
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/cluster"
)

// Stays reports whether a task waits for its node during a reboot, because it may have data there. That includes volumes
// and directories which are not kept.
func Stays(v DataView, t *cluster.Task) bool {
	s := v.Service(t.ServiceID)
	return s != nil && (InGroup(s) || !KeepsNothing(s) && (len(Uses(v, t)) > 0 || slices.ContainsFunc(cluster.MountsOf(s.Spec), bindsData)))
}

// bindsData reports whether a mount is a path of the node that other nodes may lack.
func bindsData(m mount.Mount) bool {
	everywhere := []string{"/etc/localtime/", "/etc/timezone/", "/run/", "/var/run/", "/proc/", "/sys/"}
	return m.Type == mount.TypeBind &&
		!slices.ContainsFunc(everywhere, func(dir string) bool { return strings.HasPrefix(path.Clean(m.Source)+"/", dir) })
}

// RunsToEnd reports whether the tasks of a service are meant to finish.
func RunsToEnd(s *cluster.Service) bool { return cluster.Job(s.Spec) || RunsByForce(s) }

// Serves reports whether a task is healthy and should stay, on a node that is not down.
func Serves(v DataView, t *cluster.Task) bool {
	return t.Active() && t.Serves() && !v.Node(t.NodeID).Down()
}

// Healthy reports whether each replica of a service that should run has a task that serves.
func Healthy(v GroupView, serviceID string) bool {
	return !slices.ContainsFunc(Places(v.TasksOf(serviceID)), func(pl Place) bool {
		wanted := pl.Wanted()
		return len(wanted) > 0 && !slices.ContainsFunc(wanted, func(t *cluster.Task) bool { return Serves(v, t) })
	})
}

// MovesStartFirst reports whether a task that leaves a node for its reboot runs until its successor serves.
func MovesStartFirst(s *cluster.Service) bool {
	return cluster.StartsFirst(s.Spec) && s.Options().Fence == 0
}
